import json

from django.db import connection, models, transaction


class Order(models.Model):
    total = models.IntegerField()

    class Meta:
        db_table = "orders"


@transaction.atomic
def add_item(order_id: int, price: int) -> None:
    order = Order.objects.select_for_update().get(pk=order_id)
    order.total += price
    order.save()
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT walpost.enqueue('order', %s, 'ItemAdded', %s::jsonb)",
            [str(order.pk), json.dumps({"total": order.total})],
        )
