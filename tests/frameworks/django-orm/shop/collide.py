from concurrent.futures import ThreadPoolExecutor

from shop.models import add_item

with ThreadPoolExecutor(8) as pool:
    list(pool.map(add_item, [0, 1] * 100, [1] * 200))
