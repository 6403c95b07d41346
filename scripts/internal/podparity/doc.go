// Package podparity is the differential test against a real kubelet, containerd, kube-proxy and CoreDNS. It runs
// the same pods on Kubernetes and on Shepherd, and fails on each difference that [Differences] does not list.
//
// Every container is the program in inspector, which reports what an application can observe. The test adds the
// pod's status, its log, and the order of starts and stops. The pods are those of testdata/cases.yaml, and those
// of a seeded generator that combines fields and awkward images.
//
// A listed difference names the result of each side, without a wildcard: see [Fact].
//
// By default, Shepherd runs the fixed cases and the first generated pods, and is compared with the recording in
// testdata. The other commands need `scripts/setup kubelet` and cgroup v1, except the first:
//
//	go test ./scripts/internal/podparity -timeout 1h -pods 1000                  # the whole recording
//	go test ./scripts/internal/podparity -timeout 1h -live -seed 7               # other pods, on both sides
//	go test ./scripts/internal/podparity -timeout 1h -live -templates DIR        # the pod templates of manifests
//	go test ./scripts/internal/podparity -timeout 1h -record -only '^NAME$'      # after a change of a fixed case
//	go test ./scripts/internal/podparity -timeout 2h -record -pods 1000          # of the generator or the inspector
//	go test ./scripts/internal/podparity -run TestStreams -record                # of the streams' subprotocols
//
// The recording is that of Kubernetes 1.34.3, containerd 1.6.20, runc 1.1.5 and CoreDNS 1.8.4; zstdcat shows it.
// That node cannot run AppArmor, user namespaces, image volumes or supplementalGroupsPolicy.
package podparity
