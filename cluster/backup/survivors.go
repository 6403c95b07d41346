package backup

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	// connectTimeout is the time after which a server that accepts no connection counts as lost.
	connectTimeout = 3 * time.Second
	// answerTimeout limits the wait for the status of one that does.
	answerTimeout = 10 * time.Second
	// callerWait is longer than a running server pauses between two attempts to reach a member.
	callerWait = 2 * time.Second
)

// errNewerLog refuses a recovery that would lose entries which a running server has.
var errNewerLog = errors.New("another server has a newer log")

// survivor is a member that has reported its status.
type survivor struct {
	wire.Server
	status wire.ClusterStatus
}

// checkLost returns nil if the other servers cannot go on, with this server or without it, and
// none that runs may have a newer log.
func (r *recovery) checkLost(ctx context.Context, h *join.Home) error {
	if len(r.out.Left) == 0 {
		return fmt.Errorf("%w: this server is the only member of its cluster; start it", ErrQuorum)
	}
	survivors, err := r.askMembers(ctx, h)
	if err != nil {
		return err
	}
	if err := r.checkSurvivors(survivors); err != nil {
		return err
	}
	return r.checkCallers(ctx, h, survivors)
}

// checkCallers returns an error if a server runs that is none of the survivors.
func (r *recovery) checkCallers(ctx context.Context, h *join.Home, survivors []survivor) error {
	callers, err := awaitCallers(ctx, h)
	if err != nil {
		r.logger.Warn("cannot look for servers that joined while this one was down; their writes would be lost", "error", err)
	}
	for _, caller := range callers {
		if !slices.ContainsFunc(survivors, func(s survivor) bool { return s.ID == caller.ID }) {
			return fmt.Errorf("%w for certain: server %s runs at %s and may have a newer log; it joined or moved while this server was down. "+
				"Start this server and run sheepctl cluster status, or stop that one first to exclude it", ErrQuorum, caller.Name, caller.Address)
		}
	}
	return ctx.Err()
}

// askMembers returns the other members that run. It fails if one accepts connections and reports no status.
func (r *recovery) askMembers(ctx context.Context, h *join.Home) (survivors []survivor, err error) {
	admin, err := h.CA.EphemeralAdmin(h.Admin.Leaf())
	if err != nil {
		return nil, err
	}
	client := pki.NewVerifier(h.CA, nil).ClientConfig(admin) // this machine may have lost the time
	type response struct {
		survivor
		lost bool
		err  error
	}
	responses := make(chan response, len(r.out.Left))
	for _, s := range r.out.Left {
		go func() {
			a := response{survivor: survivor{Server: s}}
			a.lost, a.err = probe(ctx, client.Clone(), s.Address, &a.status)
			responses <- a
		}()
	}
	for range r.out.Left {
		a := <-responses
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case a.lost:
		case a.err != nil:
			return nil, fmt.Errorf("%w for certain: %s at %s may be alive; contacting it returned: %w. "+
				"Start this server if it can run. Otherwise stop that one first to exclude it",
				ErrQuorum, a.Name, a.Address, a.err)
		default:
			survivors = append(survivors, a.survivor)
		}
	}
	return survivors, nil
}

// checkSurvivors judges the statuses, which also describe members that only a newer configuration names.
func (r *recovery) checkSurvivors(survivors []survivor) error {
	votes := map[string]bool{r.out.Server.ID: true}
	var alive []string
	for _, s := range survivors {
		if s.status.Leader != "" {
			return fmt.Errorf("%w: %s at %s reports that %s is the leader in term %d; start this server", ErrQuorum, s.Name, s.Address, s.status.Leader, s.status.Term)
		}
		votes[s.ID] = true
		alive = append(alive, s.Name+" at "+s.Address)
	}
	have, all, enough := consensus.Quorum(r.conf.Servers, func(id raft.ServerID) bool { return votes[string(id)] })
	if enough {
		return fmt.Errorf("%w: %s is running; with this server that is %d of %d votes: start this server, or stop those first to exclude them",
			ErrQuorum, strings.Join(alive, ", "), have, all)
	}
	for _, s := range survivors {
		for _, m := range s.status.Members {
			if m.LastTerm > r.out.Term || (m.LastTerm == r.out.Term && m.LastIndex > r.out.Index) {
				return fmt.Errorf("%w: %s at %s has entries that this server lacks. Start this server and run sheepctl cluster status, "+
					"or stop that one first to discard them", errNewerLog, m.Name, m.Address)
			}
		}
	}
	return nil
}

// probe asks a member for its status. It is lost only if no connection can be made. Any
// answer, even a bad one, means that it may be alive; so does a failed look-up of its name.
func probe(ctx context.Context, client *tls.Config, address string, status *wire.ClusterStatus) (lost bool, err error) {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, "tcp", address)
	if err != nil {
		var name *net.DNSError
		return !errors.As(err, &name) || name.IsNotFound, err
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return false, errors.Join(conn.Close(), join.AskOnce(ctx, nil, client, http.MethodGet, address, wire.PathStatus, status))
}

// awaitCallers listens at this server's address, and returns the servers that connect, with their IPs. That is the
// only way to find a member that this server's log does not name. Nothing is served beyond the TLS handshake.
func awaitCallers(ctx context.Context, h *join.Home) ([]wire.Server, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", h.Address())
	if err != nil {
		return nil, err
	}
	waiting, cancel := context.WithTimeout(ctx, callerWait)
	defer cancel()
	context.AfterFunc(waiting, func() { _ = listener.Close() }) // ends Accept
	var mu sync.Mutex
	var callers []wire.Server
	var handshakes sync.WaitGroup
	for {
		conn, err := listener.Accept()
		if err != nil {
			if waiting.Err() != nil {
				err = nil
			}
			handshakes.Wait()
			return callers, err
		}
		handshakes.Go(func() {
			if caller, ok := identify(ctx, h, conn); ok {
				mu.Lock()
				defer mu.Unlock()
				callers = append(callers, caller)
			}
		})
	}
}

// identify closes a connection, and reports which server of the cluster has opened it, if any.
func identify(ctx context.Context, h *join.Home, raw net.Conn) (_ wire.Server, ok bool) {
	defer raw.Close()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn := tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetCertificate: h.Server.GetCertificate, ClientAuth: tls.RequireAnyClientCert})
	if err := conn.HandshakeContext(ctx); err != nil {
		return wire.Server{}, false
	}
	id, err := pki.NewVerifier(h.CA, nil).Verify(conn.ConnectionState().PeerCertificates, pki.RoleServer)
	return wire.Server{ID: id.Name, Name: consensus.ServerName(id.Name), Address: raw.RemoteAddr().(*net.TCPAddr).IP.String()}, err == nil
}
