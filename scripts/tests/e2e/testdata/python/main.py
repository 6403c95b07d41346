"""Runs commands in a pod with Kubernetes' library and with kr8s. The arguments are a kubeconfig and the pod."""

import signal
import sys
import time

import kr8s
from kr8s.objects import Pod
from kubernetes import client, config, stream


def official(kubeconfig: str, pod: str) -> None:
    config.load_kube_config(kubeconfig)
    api = client.CoreV1Api()
    for _ in range(10):
        session = stream.stream(
            api.connect_get_namespaced_pod_exec, pod, "default", command=["/tools", "exit", "3"],
            container="tools", stdout=True, stderr=True, _preload_content=False,
        )
        time.sleep(0.2)  # As on a busy machine, all frames arrive before the first read.
        session.run_forever()
        assert session.returncode == 3, session.returncode
    print("official:", session.read_stdout().strip())


def other(kubeconfig: str, pod: str) -> None:
    found = Pod.get(pod, api=kr8s.api(kubeconfig=kubeconfig))
    print("kr8s: bytes", len(found.exec(["/tools", "dump", "1000000"], container="tools").stdout))
    print("kr8s: after a keep-alive", found.exec(["/tools", "nap", "17s"], container="tools").returncode)


signal.alarm(300)  # A hang ends the program.
official(*sys.argv[1:])
other(*sys.argv[1:])
