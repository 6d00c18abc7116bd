"""The model and the write of the SQLAlchemy recipe. As a program, it collides."""

import os
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import cast, create_engine, func, select
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine(
    os.environ["DATABASE_URL"].replace("postgres:", "postgresql+psycopg:", 1)
)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    total: Mapped[int]


def add_item(session: Session, order_id: int, price: int) -> None:
    order = session.get_one(Order, order_id)
    session.flush()
    session.refresh(order, with_for_update=True)
    order.total += price
    payload = cast({"total": order.total}, JSONB)
    event = func.walpost.enqueue("order", str(order.id), "ItemAdded", payload)
    session.execute(select(event))


def write(number: int) -> None:
    with Session(engine) as session, session.begin():
        add_item(session, number % 2, 1)


if __name__ == "__main__":
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(write, range(200)))
