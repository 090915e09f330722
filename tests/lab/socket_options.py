#!/usr/bin/env python3
"""Runs the same clients and workers at ROUTER sockets of libzmq and at a node, and fails if they receive different things.

    socket_options.py CLIENTS_URL WORKERS_URL
"""

import contextlib
import queue
import socket
import sys
import threading
from collections import defaultdict, deque
from concurrent.futures import ThreadPoolExecutor

import zmq

PATIENCE_S = 20
CONTEXT = zmq.Context()
HEARTBEATS = {"heartbeat_ivl": 10, "heartbeat_timeout": 20_000, "heartbeat_ttl": 20_000}
OPTIONS = [
    {},
    {"routing_id": None},
    {"routing_id": b"\xff\0" * 127},
    {"probe_router": 1},
    {"probe_router": 1, "immediate": 1},
    {"immediate": 1},
    HEARTBEATS,
    {"sndhwm": 1, "rcvhwm": 1, "sndbuf": 4096, "rcvbuf": 4096},
    {"maxmsgsize": 1024},
    {"tcp_keepalive": 1, "tcp_keepalive_idle": 1, "tos": 0x28, "handshake_ivl": 0},
    {"zap_domain": b"lab"},
]
REQ_OPTIONS = [{"req_correlate": 1}, {"req_relaxed": 1}, {"req_correlate": 1, "req_relaxed": 1, "probe_router": 1}]


def background(work, *args):
    threading.Thread(target=work, args=args, daemon=True).start()


def reference():
    """Starts the smallest broker on libzmq that returns envelopes. Gives its two addresses."""
    clients, workers = routers = [CONTEXT.socket(zmq.ROUTER) for _ in range(2)]
    for router in routers:
        router.router_handover = 1
        router.bind("tcp://127.0.0.1:*")
    urls = [router.last_endpoint.decode() for router in routers]

    def serve():
        waiting, free, envelopes = defaultdict(deque), defaultdict(deque), []
        while True:
            router = zmq.select(routers, [], [])[0][0]
            frames = router.recv_multipart()
            end = frames.index(b"") + 1
            envelope, body, kind = frames[:end], frames[end:], frames[-1]
            if body and router is clients:
                waiting[kind].append([b"%d" % len(envelopes), b"", body[0]])
                envelopes.append(envelope)
            elif body:
                free[kind].append(envelope)
                if body[0]:
                    clients.send_multipart([*envelopes[int(body[0])], body[2]])
            while waiting[kind] and free[kind]:
                workers.send_multipart(free[kind].popleft() + waiting[kind].popleft())

    background(serve)
    return urls


class Peer:
    """A client or worker of the class `name`. It writes the envelope itself unless its socket is REQ."""

    def __init__(self, url, name, kind=zmq.REQ, routing_id=b"", **options):
        self.name, self.socket = name, CONTEXT.socket(kind)
        self.envelope = {zmq.REQ: [], zmq.DEALER: [b""], zmq.ROUTER: [b"broker", b"tag", b""]}[kind]
        options.update(linger=0, rcvtimeo=PATIENCE_S * 1000, sndtimeo=PATIENCE_S * 1000)
        if routing_id is not None:
            options["routing_id"] = (name + routing_id)[:255]
        if kind == zmq.ROUTER:
            options["connect_routing_id"] = b"broker"
            # Wait at `sndhwm` instead of dropping: libzmq may still count a message that has been answered.
            options["router_mandatory"] = 1
        for option, value in options.items():
            setattr(self.socket, option, value)
        self.socket.connect(url)

    def send(self, *frames):
        self.socket.send_multipart([*self.envelope, *frames, self.name])

    def receive(self):
        return self.socket.recv_multipart()

    def work(self, meanwhile=lambda: None):
        *envelope, client, _, text = self.receive()
        meanwhile()
        self.send(client, b"", text.upper())
        return envelope, text


class Relay:
    """Passes connections on, and can end one so that only the peer notices."""

    def __init__(self, url):
        self.listener, self.connections = socket.create_server(("127.0.0.1", 0)), queue.Queue()
        self.url, self.kept = f"tcp://127.0.0.1:{self.listener.getsockname()[1]}", []
        self.identified = threading.Semaphore(0)
        background(self.accept, int(url.rsplit(":", 1)[1]))

    def accept(self, port):
        while True:
            near, far = self.listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            self.connections.put((near, far))
            background(self.copy, near, far)
            background(self.copy, far, near)

    def copy(self, source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
                if b"\x05READY" in data:
                    self.identified.release()

    def cut(self, is_noticed):
        near, far = self.connections.get()
        self.kept.append(far)
        near.shutdown(socket.SHUT_RDWR)
        # Both sides of both connections.
        assert all(self.identified.acquire(timeout=PATIENCE_S) for _ in range(4))
        if is_noticed:
            far.shutdown(socket.SHUT_RDWR)


def job(client, worker, text, meanwhile=lambda: None):
    client.send(text)
    return worker.work(meanwhile), client.receive()


def exchange(urls, name, side, kind, options):
    """Three jobs, with the options on one side."""
    sides = zip(urls, ("client", "worker"))
    client, worker = (Peer(url, name, kind, **options) if side == own else Peer(url, name) for url, own in sides)
    worker.send(b"")
    return [job(client, worker, text) for text in (b"one", b"", b"three" * 60)]


def impatient(urls, name):
    """A client gives up a request, and must not get its reply for the next one."""
    client, worker = Peer(urls[0], name, req_correlate=1, req_relaxed=1), Peer(urls[1], name)
    worker.send(b"")
    client.send(b"one")
    return worker.work(lambda: client.send(b"two")), worker.work(), client.receive()


def reconnect(urls, name, state, old_connection, options):
    """A worker is back before the broker sees its old connection end."""
    relay = Relay(urls[1])
    client, worker = Peer(urls[0], name), Peer(relay.url, name, **options)
    cut = lambda: relay.cut(old_connection == "ends")
    worker.send(b"")
    if state == "busy":
        return job(client, worker, b"one", cut), job(client, worker, b"two")
    first = job(client, worker, b"one")
    cut()
    # Once a later worker has been served, the broker has seen the new connection.
    exchange(urls, name + b"+", "client", zmq.REQ, {})
    return first, job(client, worker, b"two"), job(client, worker, b"three")


def large_envelope(urls, name):
    """libzmq has no such limit. A client gets an error, a worker is disconnected."""
    client, worker = (Peer(url, name, zmq.DEALER) for url in urls)
    closed = worker.socket.get_monitor_socket(zmq.EVENT_DISCONNECTED)
    for peer in (client, worker):
        peer.envelope = [b"x" * 4097, b""]
        peer.send(b"")
    return client.receive() == [*client.envelope, b"ERROR too-large"] and closed.poll(PATIENCE_S * 1000) > 0


def cases():
    # With `immediate`, a ROUTER socket drops what it is given before it has connected.
    of_router = [options for options in OPTIONS if "immediate" not in options]
    for kind, rows in [(zmq.REQ, OPTIONS + REQ_OPTIONS), (zmq.DEALER, OPTIONS), (zmq.ROUTER, of_router)]:
        yield from ((exchange, side, kind, options) for side in ("client", "worker") for options in rows)
    # With `immediate`, a REQ socket can drop the first message after a reconnect, whoever sends it.
    for options in ({}, HEARTBEATS, {"req_correlate": 1}, {"kind": zmq.DEALER, "probe_router": 1, "immediate": 1}):
        yield from ((reconnect, state, old, options) for state in ("free", "busy") for old in ("ends", "stays"))
    yield (impatient,)


def main():
    ours, theirs, faults = sys.argv[1:], reference(), 0
    rows = [*cases(), (large_envelope,)]

    def compare(name, run, *args):
        expected = True if run is large_envelope else run(theirs, name, *args)
        try:
            return expected, run(ours, name, *args)
        except zmq.Again:
            return expected, "nothing"

    with ThreadPoolExecutor(16) as pool:
        runs = [pool.submit(compare, b"case%d" % number, *row) for number, row in enumerate(rows)]
        for (run, *args), outcome in zip(rows, runs):
            if error := outcome.exception():
                raise RuntimeError(f"{run.__name__} {args}") from error
            expected, got = outcome.result()
            if got != expected:
                faults += 1
                print(f"{run.__name__} {args}: expected {expected}, got {got}", flush=True)
    print(f"{faults} of {len(rows)} cases differ from libzmq {zmq.zmq_version()}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
