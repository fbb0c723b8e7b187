use super::*;
use crate::Dialect::{MySql, Other, Postgres, Sqlite};
use crate::FailureKind;

fn guard(dialect: Dialect) -> Guard {
    Guard::new(&Options::new(dialect))
}

#[track_caller]
fn assert_verdicts(dialects: &[Dialect], statements: &[&str], is_allowed: bool) {
    for (dialect, sql) in dialects.iter().flat_map(|it| statements.iter().map(move |sql| (it, sql)))
    {
        assert_eq!(guard(*dialect).check(sql).is_ok(), is_allowed, "{dialect:?}: {sql}");
    }
}

#[test]
fn transaction_control_is_refused_wherever_it_hides() {
    let everywhere = [
        "COMMIT",
        " commit ;",
        "\u{feff}COMMIT",
        "-- a comment\nROLLBACK",
        "-- a comment\r\nROLLBACK WORK",
        "ROLLBACK AND CHAIN",
        "/* a comment */ Commit",
        "/**/COMMIT/**/",
        "END",
        "ABORT",
        "BEGIN TRANSACTION",
        "START TRANSACTION",
        "SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED",
        "PREPARE TRANSACTION 'a'",
        "SELECT 1;;COMMIT",
        "SELECT 'it''s;'; COMMIT",
        "SELECT 1 -- ;\n; COMMIT",
        "SELECT 1 /* ; */; /* ; */ COMMIT",
        "ROLLBACK TO never_set",
        "RELEASE SAVEPOINT waltz_batch",
        "SAVEPOINT \"WALTZ_BATCH\"",
    ];
    assert_verdicts(&[Postgres, MySql, Sqlite, Other], &everywhere, false);
    assert_verdicts(&[Postgres, MySql, Sqlite], &["BEGIN", "SELECT 1; END", "VACUUM"], false);
    assert_verdicts(&[Postgres, Sqlite], &["SELECT 'a\\'; COMMIT --'"], false);
    let postgres = [
        "/* /* */ SELECT 1 */ COMMIT",
        "-- a comment\rCOMMIT",
        "SELECT $1; COMMIT; SELECT $1",
        "SELECT a$b$; COMMIT; SELECT a$b$",
        "SELECT E'\\''; COMMIT",
        "CREATE FUNCTION f() RETURNS void BEGIN ATOMIC END; END",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END; COMMIT",
        "RESET ALL",
    ];
    assert_verdicts(&[Postgres], &postgres, false);
    let sqlite =
        ["SELECT [a']; COMMIT", "CREATE TRIGGER a AFTER INSERT ON b BEGIN SELECT 1; END; END"];
    assert_verdicts(&[Sqlite], &sqlite, false);
}

#[test]
fn implicit_commits_of_mysql_are_refused() {
    let statements = [
        "ANALYZE TABLE a",
        "OPTIMIZE TABLE a",
        "CHECK TABLE a",
        "FLUSH TABLES",
        "CREATE TABLE a (b INT)",
        "TRUNCATE a",
        "LOCK TABLES a WRITE",
        "LOAD INDEX INTO CACHE a",
        "CALL a()",
        "EXECUTE IMMEDIATE 'COMMIT'",
        "XA START 'a'",
        "SET autocommit=1",
        "SET @@session.autocommit = 1",
        "SET @@autocommit := 1",
        "SET @a = 1, `autocommit` = ON",
        "SET PASSWORD = 'a'",
        "SET STATEMENT max_statement_time = 1 FOR ANALYZE TABLE a",
        "# a comment\nCOMMIT",
        "/*! COMMIT */",
        "/*!40101 SET autocommit=1*/",
        "/*M! COMMIT */",
        "/* /* */ COMMIT",
        "SELECT 1--1; COMMIT",
        "SELECT 'a\\''; COMMIT",
    ];
    assert_verdicts(&[MySql], &statements, false);
}

#[test]
fn harmless_statements_are_allowed() {
    let everywhere = [
        "",
        "\n  insert INTO a VALUES (1);",
        "-- why\nUPDATE a SET b = 'ä; COMMIT; --'",
        "/* why; COMMIT */ DELETE FROM a ; -- done",
        "(SELECT 1) UNION (SELECT CASE WHEN a THEN 1 END)",
        "SELECT \"a;commit\" FROM b; SELECT 2",
        "SAVEPOINT a; ROLLBACK TO SAVEPOINT \"A\"; RELEASE SAVEPOINT a",
        "EXPLAIN SELECT 1",
        "SELECT 'unterminated \\",
    ];
    assert_verdicts(&[Postgres, MySql, Sqlite, Other], &everywhere, true);
    let postgres = [
        "SET LOCAL search_path = tenant",
        "SET CONSTRAINTS ALL DEFERRED",
        "DO $$ BEGIN PERFORM 1; END $$",
        "SELECT $a$ $$; COMMIT $a$",
        "SELECT E'\\'; COMMIT'",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END",
        "ANALYZE a",
        "COPY a FROM STDIN",
        "{call a(?)}",
    ];
    assert_verdicts(&[Postgres], &postgres, true);
    let mysql = [
        "SET @autocommit = @@autocommit",
        "SET foreign_key_checks = 0",
        "{? = call a(?)}",
        "SET STATEMENT max_statement_time = 1 FOR SELECT 1",
        "CREATE TEMPORARY TABLE a (b INT)",
        "SELECT /*! STRAIGHT_JOIN */ 'it\\'s; COMMIT' # ; COMMIT",
    ];
    assert_verdicts(&[MySql], &mysql, true);
    let sqlite =
        ["PRAGMA table_info(a)", "CREATE TEMP TRIGGER a AFTER INSERT ON b BEGIN SELECT 1; END"];
    assert_verdicts(&[Sqlite], &sqlite, true);
    assert_verdicts(&[Other], &["BEGIN a(); END;", "EXEC a"], true);
}

#[test]
fn a_transaction_can_not_roll_back_an_earlier_one_of_the_batch() {
    let guard = guard(Postgres);
    guard.check("SAVEPOINT a").unwrap();
    guard.next_transaction();
    assert!(matches!(guard.check("ROLLBACK TO a"), Err(Refusal::Savepoint { .. })));
    assert_eq!(
        guard.check("SAVEPOINT a; ROLLBACK TO a; ROLLBACK TO a; RELEASE a").unwrap().count,
        4
    );
    assert!(guard.check("ROLLBACK TO a").is_err(), "only the earlier savepoint is left");
}

#[test]
fn nothing_runs_after_a_deadlock_unless_the_database_kept_the_savepoints() {
    let sqlstate = Some("40001".to_owned());
    let code = Some(1213);
    let deadlock = Failure { sqlstate, code, ..Failure::new(FailureKind::Database, "deadlock") };
    for (dialect, recovers) in [(MySql, false), (Postgres, true)] {
        let guard = guard(dialect);
        guard.check("SAVEPOINT a").unwrap();
        guard.statement_failed(&deadlock);
        guard.statement_failed(&Failure::new(FailureKind::Database, "a consequence"));
        assert_eq!(guard.failure(), Some((Severity::Contention, "deadlock".to_owned())));
        assert_eq!(guard.check("ROLLBACK TO a; SELECT 1").is_ok(), recovers);
        guard.rolled_back_to_savepoint();
        assert_eq!(guard.failure().is_none(), recovers);
    }
}

#[test]
fn no_text_makes_the_lexer_panic() {
    let pieces =
        ["'", "\"", "\\", "ä", "$", "E", "/*", "*/", "/*!", "--", "[", ";", "SET ", "@", "FOR "];
    let mut random = waltz_protocol::time::Random::new(7);
    let mut statements = 0;
    for _ in 0..20_000 {
        let sql: String = (0..6).map(|_| pieces[random.bits() as usize % pieces.len()]).collect();
        for dialect in [Postgres, MySql, Sqlite, Other] {
            statements +=
                rules::judge(dialect, &Vec::from_iter(super::Lexer::new(dialect, &sql))).len();
        }
    }
    assert!(statements > 20_000);
}

#[test]
fn a_tried_decision_may_read_but_not_write() {
    let guard = Guard::new(&Options::new(Dialect::MySql));
    guard.enter(super::Phase::Decision);
    for sql in
        ["(SELECT 1) FOR UPDATE", "SELECT DISTINCT (a), replace(b, 'update', '')", "SAVEPOINT a"]
    {
        assert!(guard.check(sql).is_ok(), "{sql}");
    }
    for sql in ["{? = call f()}", "HANDLER a READ FIRST", "CHECKSUM TABLE a", "ANALYZE SELECT 1"] {
        assert!(guard.check(sql).is_ok(), "{sql}");
    }
    let writes =
        ["SELECT 1; delete FROM a", "WITH b AS (SELECT 1) UPDATE a SET c = 1", "{call p()}"];
    for sql in writes {
        let refusal = guard.check(sql).expect_err(sql).to_string();
        assert!(refusal.contains("a decision is read-only"), "{refusal}");
    }
    for (sql, is_setting) in [
        ("SELECT count(*) FROM a", false),
        ("SELECT set_tenant(7)", true),
        ("SELECT set_tenant(id) FROM a", true),
        ("SELECT * FROM app.set_tenant(7)", true),
        ("SELECT sum(n) FROM (VALUES (1)) AS a (n) WHERE (n IN (1, 2))", false),
    ] {
        guard.enter(super::Phase::Decision);
        assert!(guard.check(sql).is_ok() && guard.has_changed_setting() == is_setting, "{sql}");
    }
    guard.enter(super::Phase::Apply);
    assert!(writes.iter().all(|sql| guard.check(sql).is_ok()));
}

#[test]
fn a_tried_decision_may_copy_rows_out_but_not_in() {
    let guard = guard(Postgres);
    guard.enter(super::Phase::Decision);
    for (sql, is_accepted) in [
        ("COPY a TO STDOUT", true),
        ("COPY a (b, c) TO STDOUT (FORMAT csv)", true),
        ("COPY (SELECT b FROM a) TO STDOUT", true),
        ("CALL totals(NULL)", true),
        ("WITH n (b) AS (VALUES (1)) SELECT count(*) replace FROM n", true),
        ("EXPLAIN (FORMAT JSON) UPDATE a SET b = 1", true),
        ("WITH n (b) AS (VALUES (1)) INSERT INTO a SELECT b FROM n", false),
        ("COPY a (b) FROM STDIN", false),
        ("NOTIFY a", false),
    ] {
        assert_eq!(guard.check(sql).is_ok(), is_accepted, "{sql}");
    }
}

#[test]
fn only_known_functions_and_constants_are_taken_to_generate_no_value() {
    for (sql, generates) in [
        ("INSERT INTO app.\"a\" (b, c) VALUES (%s, lower($2)) ON CONFLICT (b) DO NOTHING", false),
        ("WITH n (b) AS (VALUES (1)) UPDATE a SET b = CAST(c AS numeric(4, 2))", false),
        ("SELECT 'it is now'::character varying(9), 'random()'", false),
        ("INSERT INTO a (b) VALUES (gen_random_uuid())", true),
        ("INSERT INTO a SELECT * FROM app.new_rows()", true),
        ("UPDATE a SET b = now()", true),
        ("UPDATE a SET b = CURRENT_TIMESTAMP", true),
        ("UPDATE a SET b = date('now')", true),
        ("UPDATE a SET b = date()", true),
        ("UPDATE a SET b = NEXT VALUE FOR s", true),
    ] {
        assert_eq!(super::may_generate_value(Postgres, sql), generates, "{sql}");
    }
}

#[test]
fn a_temporary_table_that_waits_for_the_commit_ends_the_batch() {
    let guard = guard(Postgres);
    guard.check("CREATE TEMP TABLE a (b int)").unwrap();
    assert!(!guard.is_commit_requested());
    guard.check("CREATE TEMP TABLE IF NOT EXISTS b (c int) ON COMMIT DROP").unwrap();
    assert!(guard.is_commit_requested());
}
