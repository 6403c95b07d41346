// Package outages has only tests. They cause each kind of outage under each kind of application, and so know
// what the findings and the history must say.
//
// A cell is a cluster in a synctest bubble, with the default timeouts: whole servers, and simnode.Machines.
// It acts and reads only through the API, as a user does.
//
//	rows_test.go        what happens, and what must be named as its cause
//	columns_test.go     what runs
//	verdict_test.go     what must hold in every cell
//	operations_test.go  the API requests of the commands that need SSH
//	generated_test.go   faults that no row has; mutations_test.go makes them, from testdata/shop.yaml
//	mistakes_test.go    single stories whose leads and history must be exact
//	lab_test.go         the cluster; network_test.go has its network, and programs_test.go what its pods do
//
// To run one cell, as root:
//
//	go test ./cmd/sheepctl/internal/outages -run '/^drain$/^local$'
//
// TestOutages in scripts/tests/lifecycle has one column with real processes.
//
// The files pairs*_test.go use the same lab for the table of operations on data, and sequences*_test.go for
// generated sequences of them. Both run the code of `sheepctl cluster` against simulated executors. To search:
//
//	go test ./cmd/sheepctl/internal/outages -v -timeout 1h -run Sequences -sequences 1000
package outages
