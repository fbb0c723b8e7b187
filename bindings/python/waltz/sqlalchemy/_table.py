"""The marks table as SQLAlchemy metadata."""

from sqlalchemy import BigInteger, Column, MetaData, String, Table


def marks_table(metadata: MetaData, name: str = "waltz_marks", *, schema: str | None = None) -> Table:
    """Adds the marks table to `metadata`, so that Alembic's autogenerate and `create_all` manage it.

    Pass the result as `marks`. Without it, autogenerate proposes to drop the table that Waltz has created.
    """
    return Table(
        name,
        metadata,
        Column("partition_id", BigInteger, primary_key=True, autoincrement=False),
        Column("next_id", BigInteger, nullable=False),
        Column("log_id", String(16)),
        schema=schema,
    )
