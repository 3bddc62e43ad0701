"""Uses the Python client that OpenAPI Generator has generated. The argument is the server's URL."""

import sys
import uuid

import openapi_client as api

LARGE = 2**53 + 1  # No double has this value.


def key() -> str:
    return str(uuid.uuid4())


def ids(listing: api.ProductListing | api.FormListing | api.UserListing) -> list[str]:
    return [entity.entity_id for entity in listing.entities]


def equal(expected: object, found: object) -> None:
    assert found == expected, f"expected {expected}, found {found}"


client = api.ApiClient(api.Configuration(host=sys.argv[1]))
products, views = api.ProductApi(client), api.ViewsApi(client)
for name, status, price, created in [
    ("lamp", "new", 40, "2027-01-01T22:30:00Z"),
    ("desk", "paid", LARGE, "2027-01-01T23:30:00Z"),
    ("mug", "sent", 8, "2027-01-02T10:00:00Z"),
]:
    product = api.ProductPutRequest(
        slug=name, status=status, price=price, created=created, tags=["eco", name], f99=name
    )
    products.product_put(name, key(), product)

products.product_edit("desk", key(), api.ProductEditRequest(title="Desk"))
products.product_patch("desk", key(), {"f192": "a&b=c+d"})
desk = products.get_product("desk").state
equal(("Desk", "a&b=c+d", LARGE, ["eco", "desk"]), (desk.title, desk.f192, desk.price, desk.tags))
equal({"title": "Desk"}, products.get_product_history("desk", order="desc").events[1].request)
try:
    products.product_edit("mug", key(), api.ProductEditRequest(slug="lamp"))
    raise AssertionError("two products have the same slug")
except api.ApiException as error:
    equal("not-unique", error.data.rejection.code)

# This also waits until queries see the writes.
count = api.FindRequest(type="product", count=True, min=["$now"], wait="1m")
equal([{"count": 3}], views.find(count).groups)
mugs = views.find(api.FindRequest(type="product", where={"slug": "mug"}))
equal("sent", mugs.entities[0]["state"]["status"])

others = products.list_product(filters={"price[lt]": 100, "status[ne]": ["new", "paid"]})
equal(["mug"], ids(others))
equal(["desk"], ids(products.list_product(filters={"f192": "a&b=c+d", "f99[in]": "desk,mug"})))
equal(["desk"], ids(products.list_product(price_gte=LARGE)))
equal(["lamp"], ids(products.list_product(filters={"unique.slug": "lamp"})))
days = products.list_product(by="created:day", zone="Europe/Berlin", count="true").groups
expected = [("2027-01-01T00:00:00+01:00", 1), ("2027-01-02T00:00:00+01:00", 2)]
equal(expected, [(day["created:day"], day["count"]) for day in days])
rows = views.query_sheet(filters={"f99": "mug"}, min="$now", wait="1m").documents
equal(["mug"], [row.key for row in rows])

forms, users = api.FormApi(client), api.UserApi(client)
for name in ["ann", "bob"]:
    forms.form_put(name, key(), api.FormPutRequest(f17=name))
    users.user_put(name, key(), {"email": f"{name}+1@example.org"})
equal(["bob"], ids(forms.list_form(f17_prefix="b", min="$now", wait="1m")))
equal(["bob"], ids(users.list_user(filters={"unique.email": "bob+1@example.org"})))
