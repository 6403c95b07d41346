// Package controllerparity is the differential test against kube-controller-manager and kube-scheduler. It takes the
// same steps on Kubernetes and on Shepherd, and fails on each difference that [Differences] does not list.
//
// The sequences of steps are those of testdata/cases.txt, and those of a seeded generator. Each creates a workload,
// disturbs it, and repairs it. The test plays the nodes and a volume provisioner, and decides what pods use. After each
// step has settled, it compares which objects exist, and their owners, finalizers, revisions and statuses. It ignores
// generated names, times, messages and events.
//
// Each mismatch needs its own explanation. Either a predicate of a listed difference accepts its object and values, or
// it follows from other objects that differ, like a status that counts other pods. The comparison of a sequence ends
// with the step that leaves other objects, and the test fails if that skips too many steps.
//
// Shepherd's API server and controllers run in a synctest bubble, once with one leader, and once with a new one for
// each step. By default they are compared with the recording in testdata, which is that of Kubernetes 1.34.3; zstdcat
// shows it. The last two commands need `scripts/setup kubernetes`:
//
//	go test ./scripts/internal/controllerparity -run Sequences -sequences 1000                       # the whole recording
//	go test ./scripts/internal/controllerparity -run Sequences -timeout 2h -live -seed 5000          # on both sides
//	go test ./scripts/internal/controllerparity -run Sequences -timeout 2h -record -sequences 1000   # after new steps
//
// Remove the recording first if the test observes other fields. A live run shrinks the sequences that differ, and
// prints them in the format of cases.txt.
//
// Kubernetes' controllers race, so a sequence that differs runs there up to three times, and any of the results counts.
// Time passes in two ways: nodes report old timestamps, and a CronJob gets a schedule whose time is over. So the test
// does not compare the lengths of backoffs and stabilization windows. Nor does it compare nodes that stop responding.
//
// TestPlacements compares the choice of nodes and volumes. A generated case has nodes, pods and volumes, and then gets
// new pods. kube-scheduler's log tells which nodes fit, and how each preference rates them. On Shepherd, the test
// nominates each node in turn. cmd/docs/scheduling.md says what must agree, and what the generator leaves out:
//
//	go test ./scripts/internal/controllerparity -run Placements -placements 1000
//	go test ./scripts/internal/controllerparity -run Placements -live -seed 5000
//	go test ./scripts/internal/controllerparity -run Placements -timeout 1h -record -placements 1000
package controllerparity
