"""A stand-in for kubectl. `exec` and `port-forward` reach the containers of docker_pods.py; the real one does the rest.

It needs REAL_KUBECTL and CONTAINER_PREFIX. It fails a call whose arguments match the pattern in CUT_OFF_AT.
"""

import argparse
import os
import re
import socket
import socketserver
import sys
import threading
from contextlib import suppress

from docker_pods import address_of, container_name
from harness import free_ports


def copy(source, target):
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def forward(address, port, target):
    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(target) as remote:
                threading.Thread(target=copy, args=(self.request, remote), daemon=True).start()
                copy(remote, self.request)

    with socketserver.ThreadingTCPServer((address, port), Relay) as server:
        print(f"Forwarding from {address}:{server.server_address[1]} -> {target[1]}", flush=True)
        server.serve_forever()


def main(words):
    if (pattern := os.environ.get("CUT_OFF_AT")) and re.search(pattern, " ".join(words)):
        sys.exit("the connection was cut off")
    own, command = (words[: words.index("--")], words[words.index("--") + 1 :]) if "--" in words else (words, [])
    if not {"exec", "port-forward"} & set(own):
        os.execv(os.environ["REAL_KUBECTL"], ["kubectl", *words])

    parser = argparse.ArgumentParser()
    for flag in ("--namespace", "--context", "--container", "--address"):
        parser.add_argument(flag, default={"--namespace": "kms", "--address": "127.0.0.1"}.get(flag))
    parser.add_argument("--stdin", action="store_true")
    parser.add_argument("words", nargs="+")
    args = parser.parse_intermixed_args(own)
    verb, pod, *ports = args.words
    container = container_name(os.environ["CONTAINER_PREFIX"], args.namespace, pod.removeprefix("pod/"))
    if verb == "exec":
        os.execvp("docker", ["docker", "exec", *["--interactive"] * args.stdin, container, *command])
    local, remote = ports[0].split(":")
    forward(args.address, int(local or free_ports()), (address_of(container), int(remote)))


if __name__ == "__main__":
    main(sys.argv[1:])
