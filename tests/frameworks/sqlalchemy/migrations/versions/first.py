from pathlib import Path

from alembic import op

revision = "1"
down_revision = None


def upgrade() -> None:
    sql = Path(__file__).with_name("walpost.sql").read_text()
    op.execute(sql.replace(":", r"\:"))
