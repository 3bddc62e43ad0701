"""Failovers under a delivery. Its stored position is rolled back together with the log."""
import http.server
import json
import threading

from harness.node import Node, Response
from harness.scenario import Environment, scenario
from harness.waiting import eventually, expect, until

PATH = "/v1/admin/deliveries"


def start_delivering(env: Environment) -> tuple[Node, list[str]]:
    """Returns a node that has delivered one event, and the entities that its receiver gets."""
    received: list[str] = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            received.extend(event["entity_id"] for event in body["events"])
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    env.cleanup.callback(server.server_close)
    env.cleanup.callback(server.shutdown)
    node = env.node(settings={"calls.copy.url": f"http://127.0.0.1:{server.server_port}",
                              "deliveries.all.types": ["thing"], "deliveries.all.to": "copy"})
    deliver(node, received, "first")
    return node, received


def deliver(node: Node, received: list[str], entity: str) -> None:
    node.send(entity, "put", {"email": entity})
    until(f"{entity} is delivered", lambda: entity in received)
    eventually("the status", lambda: status(node), ("running", 0))


def status(node: Node) -> tuple[str, int | None]:
    [delivery] = node.retry("GET", PATH).json["deliveries"]
    return delivery["status"], delivery["lag_events"]


def reset(node: Node, since: str) -> Response:
    return node.retry("POST", f"{PATH}/all/reset?since={since}")


@scenario()
def delivery_stops_after_its_sender_died_with_the_primary(env: Environment) -> None:
    node, received = start_delivering(env)
    env.stop_replication()
    deliver(node, received, "lost")
    node.kill()
    env.fail_over()
    node.start().send("later", "put", {"email": "later"})
    expect("the status", status(node), ("stopped", None))
    until("the sender stops", lambda: "may lack events that the receiver has" in node.log())
    expect("whether a later event was sent", "later" in received, False)
    reset(node, "stored").expect("the reset", 200)
    until("the delivery continues", lambda: "later" in received)
    expect("how often the first event was sent", received.count("first"), 1)


@scenario(connections=("closed", "moved"))
def delivery_continues_if_its_sender_finds_nothing_lost(env: Environment, connections: str) -> None:
    node, received = start_delivering(env)
    env.stop_replication()
    env.fail_over(connections)
    deliver(node, received, "second")
    # The claim now names the new server, so the next sender needs no proof.
    node.restart()
    deliver(node, received, "third")


@scenario()
def delivery_cannot_resume_after_its_sender_found_a_loss(env: Environment) -> None:
    node, received = start_delivering(env)
    env.stop_replication()
    deliver(node, received, "lost")
    env.fail_over("moved")
    eventually("the status", lambda: status(node), ("stopped", None))
    reset(node, "stored").expect("the reset to the stored position", 400)
    reset(node, "beginning").expect("the reset to the beginning", 200)
    until("everything is sent again", lambda: received.count("first") == 2)
