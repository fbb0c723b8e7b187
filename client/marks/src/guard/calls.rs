//! Finds calls of functions whose effects or results the guard can't know, such as a changed setting or a random value.

use super::lexer::Token;
use super::rules::starts_with;

/// Keywords, types and common built-in functions whose results follow from their arguments. A word that is missing here
/// only makes trials slower.
const DETERMINISTIC: &str = "abs all and any array array_agg array_append array_length array_remove as avg between \
    bool_and bool_or btrim by case cast ceil ceiling char char_length character coalesce concat concat_ws conflict count \
    date date_trunc decimal distinct else except exists extract filter floor from greatest having if ifnull ilike in \
    intersect join json_agg json_extract json_object json_set jsonb_agg jsonb_build_array jsonb_build_object jsonb_set \
    lateral least left length like limit lower ltrim materialized max md5 min mod not nullif numeric offset on or over \
    power rank replace returning right round row row_number rtrim select set sign string_agg substr substring sum then \
    timestamp timestamptz to_char to_jsonb trim trunc union unnest upper using values varchar varying when where";

/// The keywords and functions that read the clock, and change nothing.
const CLOCK: &str = "now|current_date|current_time|current_timestamp|localtime|localtimestamp|utc_date|utc_time|utc_timestamp";
/// The texts that stand for a time.
const RELATIVE_TIMES: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];
/// After these words, a name with parentheses is a table, an alias or a type.
const BEFORE_COLUMNS: &str = "AS|COPY|INTO|RECURSIVE|WITH";

/// Whether the text calls a function that may change something.
pub(super) fn calls_unknown_function(tokens: &[Token<'_>]) -> bool {
    (1..tokens.len()).any(|at| match tokens[at..] {
        [Token::Word(name) | Token::Quoted(name), Token::Symbol("("), ..] => {
            let mut known = DETERMINISTIC.split(' ').chain(CLOCK.split('|'));
            !known.any(|known| name.eq_ignore_ascii_case(known)) && !introduces_columns(tokens, at)
        }
        _ => false,
    })
}

fn introduces_columns(tokens: &[Token<'_>], mut name: usize) -> bool {
    while name > 2 && tokens[name - 1] == Token::Symbol(".") {
        name -= 2;
    }
    starts_with(&tokens[name - 1..], &[BEFORE_COLUMNS])
}

/// Whether the text may give another value if it is executed again on the same rows.
pub(super) fn may_generate_value(tokens: &[Token<'_>]) -> bool {
    let generates = |at: usize| match &tokens[at..] {
        [Token::Quoted(text), ..] => RELATIVE_TIMES.iter().any(|it| text.eq_ignore_ascii_case(it)),
        // Without arguments, SQLite's `date` is today.
        [Token::Word(name), Token::Symbol("("), Token::Symbol(")"), ..]
            if name.eq_ignore_ascii_case("date") =>
        {
            true
        }
        rest => starts_with(rest, &[CLOCK]) || starts_with(rest, &["NEXT", "VALUE"]),
    };
    calls_unknown_function(tokens) || (0..tokens.len()).any(generates)
}
