"""Migrations after which a statement reaches other rows or columns, although no table is rewritten.

A snapshot from before such a migration gets the new definitions, but lacks the rows that the migration has written.
Each one keeps the meaning of the data: there is one product, which costs 500. In the statements, `{n}` stands for a
number that makes the names unique.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from .scenario import Scenario

PRICE = 500

_Object = tuple[str, str, str]
"""The kind of an object, its name, and the rest of its `CREATE` statement."""

_COLUMNS = "(id INTEGER, price BIGINT)"
_PRODUCTS = "TABLE", "products_{n}", _COLUMNS
_CATALOG = "TABLE", "catalog_{n}", _COLUMNS
_SALES = "TABLE", "sales_{n}", "(price BIGINT)"
_ADD_PRODUCT = f"INSERT INTO products_{{n}} (id, price) VALUES (1, {PRICE})"
_FILL_CATALOG = "INSERT INTO catalog_{n} SELECT * FROM products_{n}"


@dataclass(frozen=True)
class Redirection:
    objects: Sequence[_Object]
    migration: Sequence[str]
    source: str = "products_{n}"
    """Where the application finds the column `price`."""
    setup: Sequence[str] = (_ADD_PRODUCT,)
    """Follows the creation of the objects."""
    write: str = "INSERT INTO sales_{n} SELECT price FROM {source}"
    written: str = "SELECT price FROM sales_{n}"
    """Returns the price if `write` has taken effect once."""

    def prepare(self, scenario: Scenario) -> None:
        for kind, name, definition in (_SALES, *self.objects):
            scenario.create(kind, self.text(scenario, name), self.text(scenario, definition))
        for statement in self.setup:
            scenario.database.execute(self.text(scenario, statement))

    def migrate(self, scenario: Scenario) -> None:
        """This is atomic on PostgreSQL. MySQL commits before each definition."""
        scenario.database.execute("BEGIN")
        try:
            for statement in self.migration:
                scenario.database.execute(self.text(scenario, statement))
        finally:
            scenario.database.execute("COMMIT")

    def price_query(self, scenario: Scenario) -> str:
        """Returns 0 if the product or its price is hidden."""
        return self.text(scenario, "SELECT COALESCE(MAX(price), 0) FROM {source}")

    def text(self, scenario: Scenario, template: str) -> str:
        return template.replace("{source}", self.source).format(n=scenario.suffix)


# As with Django's `RunPython`, `RemoveField` and `RenameField`, after an earlier migration has added the column.
_REPLACED_COLUMN = Redirection(
    [("TABLE", "products_{n}", "(id INTEGER, price BIGINT, cents BIGINT)")],
    [
        "UPDATE products_{n} SET cents = price",
        "ALTER TABLE products_{n} DROP COLUMN price",
        "ALTER TABLE products_{n} RENAME COLUMN cents TO price",
    ],
)
_ADDED_COLUMN = Redirection([_PRODUCTS], ["ALTER TABLE products_{n} ADD cents BIGINT", *_REPLACED_COLUMN.migration])

_REPOINTED_VIEW = Redirection(
    [_PRODUCTS, _CATALOG, ("VIEW", "prices_{n}", "AS SELECT * FROM products_{n}")],
    [_FILL_CATALOG, "CREATE OR REPLACE VIEW prices_{n} AS SELECT * FROM catalog_{n}"],
    source="prices_{n}",
    write="UPDATE prices_{n} SET price = price + 1",
    written="SELECT price - 1 FROM prices_{n}",
)
_RECREATED_VIEW = replace(
    _REPOINTED_VIEW,
    migration=[_FILL_CATALOG, "DROP VIEW prices_{n}", "CREATE VIEW prices_{n} AS SELECT * FROM catalog_{n}"],
)

_PARTITIONED = [
    ("TABLE", "products_{n}", f"{_COLUMNS} PARTITION BY LIST (id)"),
    ("TABLE", "rest_{n}", "PARTITION OF products_{n} DEFAULT"),
]
_ATTACH = "ALTER TABLE products_{n} ATTACH PARTITION catalog_{n} FOR VALUES IN (1)"
# The product moves from the default partition to its own. Only a query for its id skips the default partition.
_ATTACHED_PARTITION = Redirection(
    [*_PARTITIONED, _CATALOG],
    [_FILL_CATALOG, "DELETE FROM rest_{n}", _ATTACH],
    source="products_{n} WHERE id = 1",
)
_DETACHED_PARTITION = Redirection(
    [*_PARTITIONED, _CATALOG],
    ["ALTER TABLE products_{n} DETACH PARTITION catalog_{n}", "INSERT INTO products_{n} SELECT * FROM catalog_{n}"],
    setup=[_ATTACH, _ADD_PRODUCT],
)

_POSTGRES_FUNCTION = "RETURNS BIGINT STABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT price FROM %s_{n}); END'"
_MYSQL_FUNCTION = "RETURNS BIGINT READS SQL DATA RETURN (SELECT price FROM %s_{n})"


def _replaced_function(definition: str, *replacement: str) -> Redirection:
    *preparation, create = replacement
    return Redirection(
        [_PRODUCTS, _CATALOG, ("FUNCTION", "price_{n}()", definition % "products")],
        [_FILL_CATALOG, *preparation, f"{create} price_{{n}}() {definition % 'catalog'}"],
        source="(SELECT price_{n}() AS price) AS called",
    )


_ADD_UP = "BEGIN UPDATE sales_{n} SET price = price + NEW.price; RETURN NULL; END"
# The foreign key has triggers of its own, so the new one does not change the table's row in `pg_class`.
_NEW_TRIGGER = Redirection(
    [
        ("TABLE", "products_{n}", "(id INTEGER PRIMARY KEY, price BIGINT)"),
        ("TABLE", "lines_{n}", "(product INTEGER REFERENCES products_{n}, price BIGINT)"),
        ("FUNCTION", "add_up_{n}()", f"RETURNS trigger LANGUAGE plpgsql AS '{_ADD_UP}'"),
    ],
    [
        "CREATE TRIGGER add_up AFTER INSERT ON lines_{n} FOR EACH ROW EXECUTE FUNCTION add_up_{n}()",
        "INSERT INTO sales_{n} SELECT COALESCE(SUM(price), 0) FROM lines_{n}",
    ],
    write="INSERT INTO lines_{n} SELECT * FROM products_{n}",
)

_SWAPPED_SCHEMAS = Redirection(
    [
        *(("SCHEMA", name, "") for name in ("live_{n}", "next_{n}")),
        *(("TABLE", name, _COLUMNS) for name in ("live_{n}.products", "next_{n}.products")),
    ],
    [
        "INSERT INTO next_{n}.products SELECT * FROM live_{n}.products",
        "ALTER SCHEMA live_{n} RENAME TO swapping",
        "ALTER SCHEMA next_{n} RENAME TO live_{n}",
        "ALTER SCHEMA swapping RENAME TO next_{n}",
    ],
    source="live_{n}.products",
    setup=[f"INSERT INTO live_{{n}}.products VALUES (1, {PRICE})"],
)

REDIRECTIONS = {
    "postgresql": {
        "replaced_column": _REPLACED_COLUMN,
        "added_column": _ADDED_COLUMN,
        "repointed_view": _REPOINTED_VIEW,
        "recreated_view": _RECREATED_VIEW,
        "attached_partition": _ATTACHED_PARTITION,
        "detached_partition": _DETACHED_PARTITION,
        "replaced_function": _replaced_function(_POSTGRES_FUNCTION, "CREATE OR REPLACE FUNCTION"),
        "new_trigger": _NEW_TRIGGER,
        "swapped_schemas": _SWAPPED_SCHEMAS,
    },
    "mysql": {
        "replaced_column": _REPLACED_COLUMN,
        "added_column": _ADDED_COLUMN,
        "repointed_view": _REPOINTED_VIEW,
        "recreated_view": _RECREATED_VIEW,
        "replaced_function": _replaced_function(_MYSQL_FUNCTION, "DROP FUNCTION price_{n}", "CREATE FUNCTION"),
    },
}
