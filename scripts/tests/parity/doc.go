// Package parity is the differential test against kube-apiserver. It sends Shepherd's API the
// requests that follow from testdata/samples.yaml and testdata/scenarios.txt, and compares status
// codes, returned objects and the subjects of warnings with those in testdata/answers.
//
// A line there is a field, then its cases, separated by tabs. A response is a status code and
// what the server made of the request, beyond what it makes of the unchanged sample:
//
//	path=value    it set the field; "@" is the line's field
//	path+=items   it appended to the list
//	-path         it dropped the field
//	!path         it left alone a field that it changes in the sample
//	warn(subject) it sent a warning
//
// The requests of testdata/transport.txt compare how responses travel instead: their headers, their
// format, and the events of watches. Their recorded responses are words that exchange_test.go makes.
//
// The last sections of cmd/docs/kubernetes.md are written in testdata/manual-end.txt.
//
// To record the responses again, and to regenerate cmd/docs/kubernetes.md:
//
//	go test ./scripts/tests/parity -record "$(scripts/setup kubernetes)" -update
package parity
