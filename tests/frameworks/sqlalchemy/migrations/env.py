from alembic import context

from shop import Base, engine


def include_name(name: str | None, kind: str, parents: object) -> bool:
    return (kind, name) not in [("table", "outbox"), ("schema", "walpost")]


with engine.begin() as connection:
    context.configure(
        connection,
        target_metadata=Base.metadata,
        include_schemas=True,
        include_name=include_name,
    )
    context.run_migrations()
