//! Tests that trials refuse the writes that a rebuild would not repeat, and that committed transactions never stall on them.

use sqlx::Postgres;
use waltz_client::AppendRequest;
use waltz_marks::Dialect;
use waltz_sql::SqlOptions;

use super::{Database, Instance, Log, P, assert_fails, book};
use crate::support::{TestDatabase, generated_id};

crate::on_every_database!(
    a_write_to_an_undeclared_table_fails_its_trial,
    a_delete_may_cascade_to_an_undeclared_table,
    a_delete_excuses_only_the_writes_that_follow_a_foreign_key,
    a_generated_key_fails_its_trial,
    the_keys_of_link_tables_and_listed_columns_may_be_generated,
);

const ADD_CUSTOMER: &str = "INSERT INTO customers (name) VALUES ('Ada')";

struct Shop<DB: TestDatabase> {
    instance: Instance<DB>,
    database: Database<DB>,
    log: Log,
}

impl<DB: TestDatabase> Shop<DB> {
    async fn start(schema: &str, options: SqlOptions) -> Self {
        let log = Log::new().await;
        let database = Database::<DB>::new().await;
        DB::execute(&database.pool, schema).await;
        let callbacks = database.callbacks_with(&["changed", "own", "foreign"], options).await;
        let instance = log.connect(callbacks).await;
        Self { instance, database, log }
    }

    async fn accepts(&self, statement: &str) {
        self.instance.submit("changed", statement).await.expect(statement);
    }

    /// The statement fails each time, and the decisions beside it commit.
    async fn refuses(&self, statement: &str, name: &str) {
        let length = self.log.length().await;
        assert_fails(self.instance.submit("changed", statement).await, &[name]);
        let [before, refused, after] =
            [book(1), statement.to_owned(), book(1)].map(|it| self.instance.submit("changed", it));
        before.await.unwrap();
        assert_fails(refused.await, &[name]);
        after.await.unwrap();
        assert_eq!(self.log.length().await, length + 2);
    }

    /// Commits the statement without a decision, from this instance and from another service. Each time, the instance
    /// applies it, and then refuses that event.
    async fn applies_twice(&self, statement: &str, name: &str) {
        let append = |event| {
            self.instance.client.append(P, AppendRequest::new(statement.to_owned()).event(event))
        };
        append("own").await.unwrap();
        self.instance.client.flush().await.unwrap();
        self.log.append("foreign", statement).await;
        // This decision's trial may have to apply the other service's transaction first.
        self.accepts(&book(1)).await;
        self.instance.client.flush().await.unwrap();
        for event in ["own", "foreign"] {
            assert_fails(append(event).await, &[event, name]);
        }
    }

    async fn rows(&self, table: &str) -> i64 {
        self.database.number(&format!("SELECT COUNT(*) FROM {table}")).await
    }
}

fn owning_accounts() -> SqlOptions {
    SqlOptions::default().owned_tables(["accounts"])
}

async fn a_write_to_an_undeclared_table_fails_its_trial<DB: TestDatabase>() {
    let shop = Shop::<DB>::start("CREATE TABLE notes (id BIGINT)", owning_accounts()).await;
    let insert = "INSERT INTO notes VALUES (1)";
    shop.refuses(insert, "notes").await;
    assert_eq!(shop.rows("notes").await, 0);
    shop.applies_twice(insert, "notes").await;
    shop.refuses("UPDATE notes SET id = 2", "notes").await;
    shop.refuses("DELETE FROM notes", "notes").await;
    shop.accepts("UPDATE accounts SET cents = (SELECT COUNT(*) FROM notes WHERE id = 1)").await;
    assert_eq!(shop.database.balance().await, 2);
}

async fn a_delete_may_cascade_to_an_undeclared_table<DB: TestDatabase>() {
    let schema = "CREATE TABLE logins (account BIGINT, FOREIGN KEY (account) REFERENCES accounts (id) ON DELETE CASCADE);
        INSERT INTO logins VALUES (7)";
    let shop = Shop::<DB>::start(schema, owning_accounts()).await;
    shop.accepts("DELETE FROM accounts WHERE id = 7").await;
    assert_eq!(shop.rows("logins").await, 0);
}

async fn a_delete_excuses_only_the_writes_that_follow_a_foreign_key<DB: TestDatabase>() {
    let schema = "CREATE TABLE notes (id BIGINT);
        CREATE TABLE logins (id BIGINT PRIMARY KEY, account BIGINT, seen BIGINT, FOREIGN KEY (account) REFERENCES accounts (id));
        CREATE TABLE clicks (login BIGINT, FOREIGN KEY (login) REFERENCES logins (id));
        CREATE TABLE django_content_type (id BIGINT PRIMARY KEY);
        CREATE TABLE tags (kind BIGINT, object BIGINT, FOREIGN KEY (kind) REFERENCES django_content_type (id))";
    let shop = Shop::<DB>::start(schema, owning_accounts()).await;
    let closing = |statements: &str| format!("{statements}; DELETE FROM accounts WHERE id = 8");
    shop.refuses(&closing("DELETE FROM notes"), "notes").await;
    shop.accepts(&closing("DELETE FROM clicks; DELETE FROM logins WHERE account = 8")).await;
    shop.accepts(&closing("UPDATE logins SET account = NULL, seen = 1 WHERE account = 8")).await;
    shop.accepts(&closing("DELETE FROM tags WHERE object = 8")).await;
    shop.refuses(&closing("UPDATE notes SET id = 2"), "notes").await;
    shop.refuses(&closing("UPDATE logins SET seen = 1"), "logins").await;
    shop.refuses(&closing("DELETE FROM clicks; UPDATE logins SET account = NULL"), "clicks").await;
    shop.refuses("DELETE FROM logins", "logins").await;
}

fn customers<DB: TestDatabase>() -> String {
    format!("CREATE TABLE customers (id {}, name TEXT)", generated_id::<DB>())
}

async fn a_generated_key_fails_its_trial<DB: TestDatabase>() {
    let (counter, computed) = match DB::DIALECT {
        Dialect::Postgres => {
            ("BIGSERIAL PRIMARY KEY", "UUID DEFAULT gen_random_uuid() PRIMARY KEY")
        }
        Dialect::MySql => ("SERIAL PRIMARY KEY", "CHAR(36) DEFAULT (UUID()) PRIMARY KEY"),
        _ => ("INTEGER PRIMARY KEY", "TEXT DEFAULT (hex(randomblob(16))) PRIMARY KEY"),
    };
    let schema = format!(
        "{}; CREATE TABLE orders (number {counter}, item TEXT); CREATE TABLE carts (token {computed}, item TEXT)",
        customers::<DB>()
    );
    let shop = Shop::<DB>::start(&schema, SqlOptions::default()).await;
    shop.refuses(ADD_CUSTOMER, "customers.id").await;
    shop.refuses("INSERT INTO orders (item) VALUES ('tea')", "orders.number").await;
    shop.refuses("INSERT INTO carts (item) VALUES ('tea')", "carts.token").await;
    assert_eq!(shop.rows("customers").await, 0);

    // The first key equals the one that a counter would generate.
    shop.accepts("INSERT INTO orders (number, item) VALUES (1, 'tea')").await;
    shop.accepts("INSERT INTO orders VALUES (50, 'tea')").await;
    shop.applies_twice(ADD_CUSTOMER, "customers.id").await;
    shop.accepts("UPDATE customers SET name = 'Bo'").await;
    assert_eq!(shop.rows("customers").await, 2);
}

async fn the_keys_of_link_tables_and_listed_columns_may_be_generated<DB: TestDatabase>() {
    let id = generated_id::<DB>();
    let schema = format!(
        "{}; CREATE TABLE visits (id {id}, page TEXT);
        CREATE TABLE links (id {id}, payer BIGINT REFERENCES accounts (id), payee BIGINT REFERENCES accounts (id))",
        customers::<DB>()
    );
    let shop =
        Shop::<DB>::start(&schema, SqlOptions::default().generated_columns(["visits.id"])).await;
    shop.accepts("INSERT INTO links (payer, payee) VALUES (7, 7)").await;
    shop.accepts("INSERT INTO visits (page) VALUES ('home')").await;
    shop.refuses(ADD_CUSTOMER, "customers.id").await;
    assert_eq!((shop.rows("links").await, shop.rows("visits").await), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_of_nextval_fails_its_trial_unless_the_sequence_is_listed() {
    waltz_databases::needs!(waltz_databases::Kind::Postgres.programs());
    let schema = "CREATE SEQUENCE tickets START 100; CREATE SEQUENCE attempts START 200";
    let options = SqlOptions::default().generated_columns(["attempts"]);
    let shop = Shop::<Postgres>::start(schema, options).await;
    shop.refuses("INSERT INTO accounts VALUES (nextval('tickets'), 0)", "tickets").await;
    shop.accepts("INSERT INTO accounts VALUES (nextval('attempts'), 0)").await;
}
