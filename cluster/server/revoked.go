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
	// largeStep is a step of the cluster time after which any agent's certificate may be due.
	largeStep = 24 * time.Hour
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
	srv.followEvents(fsm.ReservationResource, func() { srv.closeRevokedOf("") }, func(key fsm.Key) {
		if node, ok := join.ReservedNode(key); ok {
			srv.closeRevokedOf(node)
		}
	})
}

// announceSteps closes the connections of agents after a step of the cluster time that is large, or
// has made their certificate invalid, until the server stops. They connect again, learn the time from
// the response and renew. An idle agent would otherwise learn it only at its next heartbeat.
func (srv *instance) announceSteps() {
	offset := srv.store.View().Steps().Offset
	sweep := func() {
		before := offset
		if offset = srv.store.View().Steps().Offset; !srv.node.KnowsTime() {
			return
		}
		now, large := srv.node.Now(), (offset-before).Abs() >= largeStep
		if n := srv.port.CloseAgents(func(cert *x509.Certificate) bool {
			return large || now.Before(cert.NotBefore) || now.After(cert.NotAfter)
		}); n > 0 {
			srv.logger.Info("closed the connections of agents, so that they check their certificates by the new cluster time", "connections", n)
		}
	}
	srv.followEvents(fsm.StepsKey.Resource, sweep, func(key fsm.Key) {
		if key == fsm.StepsKey {
			sweep()
		}
	})
}

// followEvents calls changed for each event of a resource, and possibly for others, until the
// server stops. It calls sweep at first, and whenever it has missed events.
func (srv *instance) followEvents(resource string, sweep func(), changed func(fsm.Key)) {
	for {
		cursor, err := srv.store.Cursor(srv.store.View().Revision())
		sweep() // what happened before the cursor
		if err == nil {
			err = srv.followCursor(cursor, resource, changed)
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

// followCursor returns nil when the server stops, or the error that ends the cursor.
func (srv *instance) followCursor(cursor *fsm.Cursor, resource string, changed func(fsm.Key)) error {
	for srv.store.Err() == nil {
		select {
		case <-cursor.Ready(resource):
		case <-srv.stopCh:
			return nil
		}
		events, err := cursor.Next(revocationBatch)
		if err != nil {
			return err
		}
		for _, e := range events {
			changed(e.Object.Key)
		}
	}
	return srv.store.Err()
}

func (srv *instance) closeRevokedOf(node string) {
	if n := srv.port.CloseRevoked(node); n > 0 {
		srv.logger.Info("closed the connections of revoked agent certificates", "node", node, "connections", n)
	}
}
