package server

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// catchUpTimeout limits the wait for a join that this server may not have applied yet.
	catchUpTimeout = 2 * time.Second
	// resweepPause is the least time between two checks of all connections.
	resweepPause = 200 * time.Millisecond
	// revocationBatch is how many events are read at once.
	revocationBatch = 256
)

// revoked reports whether this server's state refuses an agent's certificate.
func (srv *instance) revoked(node string, cert *x509.Certificate) bool {
	return join.CheckNodeKey(srv.store.View(), node, pki.CertKeyHash(cert)) != nil
}

// nodeKeyGood is the opposite of revoked, and also accepts a key that has joined a moment ago
// through another server.
func (srv *instance) nodeKeyGood(ctx context.Context, node string, cert *x509.Certificate) bool {
	if !srv.revoked(node, cert) {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := srv.node.ReadIndex(ctx); err != nil {
		srv.logger.Debug("cannot confirm that an agent's certificate is revoked", "node", node, "error", err)
	}
	err := join.CheckNodeKey(srv.store.View(), node, pki.CertKeyHash(cert))
	if err != nil {
		srv.logger.Debug("an agent's certificate was refused", "reason", err)
	}
	return err == nil
}

// closeRevoked closes the connections of agents as their revocations are applied, until the
// server stops.
func (srv *instance) closeRevoked() {
	for {
		cursor, err := srv.store.Cursor(srv.store.View().Revision())
		srv.closeRevokedOf("") // what happened before the cursor
		if err == nil {
			err = srv.followRevocations(cursor)
		}
		if err == nil {
			return
		}
		srv.logger.Debug("missed events; checking the certificates of all agents", "reason", err)
		select {
		case <-time.After(resweepPause):
		case <-srv.stopCh:
			return
		}
	}
}

// followRevocations returns nil when the server stops, or the error that ends the cursor.
func (srv *instance) followRevocations(cursor *fsm.Cursor) error {
	for srv.store.Err() == nil {
		select {
		case <-cursor.Ready(fsm.ReservationResource):
		case <-srv.stopCh:
			return nil
		}
		events, err := cursor.Next(revocationBatch)
		if err != nil {
			return err
		}
		for _, e := range events {
			if node, ok := join.ReservedNode(e.Object.Key); ok {
				srv.closeRevokedOf(node)
			}
		}
	}
	return srv.store.Err()
}

func (srv *instance) closeRevokedOf(node string) {
	if n := srv.port.CloseRevoked(node); n > 0 {
		srv.logger.Info("closed the connections of revoked agent certificates", "node", node, "connections", n)
	}
}
