//! Finds calls of functions whose effects the guard can't know, such as a changed setting or a drawn key.

use super::lexer::Token;

/// Keywords, types and common built-in functions. A word that is missing here only makes trials slower.
const WITHOUT_EFFECT: &str = "abs all and any array array_agg as avg between bool_and bool_or by case cast ceil char \
    coalesce concat conflict count date date_trunc decimal distinct else except exists extract filter floor from \
    greatest having ifnull in intersect join json_agg jsonb_agg lateral least length like limit lower materialized max \
    min not now nullif numeric offset on or over rank round row row_number select set string_agg substr substring sum \
    then timestamp trim union unnest upper using values varchar when where";

pub(super) fn calls_unknown_function(tokens: &[Token<'_>]) -> bool {
    tokens.windows(3).any(|tokens| match *tokens {
        // An alias with a list of columns, or a type.
        [Token::Word(before), ..] if before.eq_ignore_ascii_case("AS") => false,
        [_, Token::Word(name) | Token::Quoted(name), Token::Symbol("(")] => {
            !WITHOUT_EFFECT.split(' ').any(|known| name.eq_ignore_ascii_case(known))
        }
        _ => false,
    })
}
