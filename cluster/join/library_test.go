package join

import (
	"path/filepath"
	"testing"
)

// crypto/tls tells only by its text that a key does not fit its certificate.
func TestAKeyOfAnotherCertificateIsBlamed(t *testing.T) {
	s := newStoppedServer(t)
	s.write("pki/server.key", s.content("pki/ca.key"))
	in, err := InspectHome(s.dir)
	s.must(err, in.Close())
	if len(in.Certificates) != 1 || filepath.Base(in.Certificates[0].Path) != "server.key" {
		t.Errorf("the damage is %v, want that of server.key", in.Certificates)
	}
}

// The record's checksum and its scrub both depend on the exact bytes that encoding/json writes. If those
// changed with a version of Go, every server would take its record for damaged.
func TestTheRecordKeepsItsBytes(t *testing.T) {
	const stored = `{
  "version": 1,
  "clusterID": "c",
  "name": "a",
  "id": "a-0123abcd",
  "address": "[fd00::1%é\u0026]:9876",
  "opened": true,
  "leftBehind": [
    "b-0123abcd"
  ],
  "checksum": 377321149
}
`
	s := stoppedServer{&Home{dir: t.TempDir()}, t}
	s.record = serverRecord{Version: 1, ClusterID: "c", Name: "a", ID: "a-0123abcd", Address: "[fd00::1%é&]:9876", Opened: true, LeftBehind: []string{"b-0123abcd"}}
	s.must(s.save())
	if got := string(s.content(serverFile)); got != stored {
		t.Errorf("the record is written as\n%s\nwant\n%s", got, stored)
	}
}
