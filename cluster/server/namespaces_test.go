package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestReadinessAwaitsEachSystemNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := fsm.New(fsm.DefaultConfig())
		done := make(chan error, 1)
		go func() { done <- awaitSystemNamespaces(t.Context(), store) }()
		for i, name := range []string{"kube-system", "default", "kube-node-lease", "kube-public"} {
			synctest.Wait()
			if len(done) > 0 {
				t.Fatalf("the wait ended before %s existed: %v", name, <-done)
			}
			create := fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: "namespaces", Name: name}, UID: name, Data: []byte(name)}
			store.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Data: fsm.EncodeEntry([]fsm.Command{{Term: 1, Ops: []fsm.Op{create}}})})
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

func TestMissingNamespaceBlocksNoServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := awaitSystemNamespaces(t.Context(), fsm.New(fsm.DefaultConfig()))
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want a timeout", err)
		}
	})
}
