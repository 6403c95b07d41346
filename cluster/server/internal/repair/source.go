package repair

import (
	"encoding/gob"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// Path is the prefix of what one server asks another for a repair. Only members may ask.
const Path = wire.PathPrefix + "repair/"

const (
	// pathOffer?empty=ADDRESS also says that the caller has no log.
	pathOffer = Path + "offer"
	// pathEntries?first=&last= is a gob stream of raft.Log, which ends with index 0.
	pathEntries = Path + "entries"
	// pathSnapshot?after= is a line with the raft.SnapshotMeta in JSON, and then the state.
	pathSnapshot = Path + "snapshot"
)

// offer is the response on pathOffer.
type offer struct {
	ID      string        `json:"id"`
	Members []wire.Server `json:"members"`
	// Retired and Superseded say that the caller was removed, and that a recovery did so.
	Retired    bool `json:"retired,omitempty"`
	Superseded bool `json:"superseded,omitempty"`
	// Only a member gets the secrets.
	Keys  []byte `json:"keys,omitempty"`
	CAKey []byte `json:"caKey,omitempty"`
}

// Source serves one server's sound data to members that repair theirs.
type Source struct {
	ID       string
	CA       *pki.CA
	Verifier *pki.Verifier
	Keys     *seal.Ring   // nil while they are damaged
	Files    storage.Copy // nil until they are verified
	Members  func() []wire.Server
	// Store and NoteEmpty are nil on a server that is being repaired itself.
	Store     *fsm.Store
	NoteEmpty func(name, address string)
	Logger    hclog.Logger
}

// ServeHTTP serves the paths below Path.
func (s *Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.TLS == nil {
		refuse(w, http.StatusUnauthorized, "a server certificate is required")
		return
	}
	caller, err := s.Verifier.Verify(r.TLS.PeerCertificates, pki.RoleServer)
	if err != nil {
		refuse(w, http.StatusUnauthorized, "a server certificate is required: "+err.Error())
		return
	}
	if address := r.URL.Query().Get("empty"); address != "" && s.NoteEmpty != nil {
		s.NoteEmpty(consensus.ServerName(caller.Name), address)
	}
	ca := s.CA.Snapshot()
	o := s.offerTo(caller.Name, ca)
	if !ca.Signed(r.TLS.PeerCertificates[0]) { // the signature of a key that is being replaced does not earn the new one
		o.CAKey = nil
	}
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(r.URL.Query().Get(name), 10, 64) // 0 is a valid bound
		return n
	}
	switch {
	case s.Store != nil && s.Store.Err() != nil:
		refuse(w, http.StatusServiceUnavailable, s.Store.Err().Error())
	case r.URL.Path == pathOffer:
		err = rpc.Respond(w, http.StatusOK, o)
	case s.Files == nil:
		refuse(w, http.StatusServiceUnavailable, "it waits for a repair of its own keys")
	case o.Keys == nil:
		refuse(w, http.StatusForbidden, "server "+caller.Name+" is not a member")
	case r.URL.Path == pathEntries:
		err = s.sendEntries(w, number("first"), number("last"))
	case r.URL.Path == pathSnapshot:
		err = s.sendSnapshot(w, number("after"))
	default:
		refuse(w, http.StatusNotFound, "no such path")
	}
	if err != nil {
		s.Logger.Warn("cannot send data for a peer's repair", "server", caller.Name, "error", err)
	}
}

func (s *Source) offerTo(id string, ca *pki.CA) offer {
	o := offer{ID: s.ID, Members: s.Members()}
	if s.Store != nil {
		o.Retired, o.Superseded = consensus.IsRetired(s.Store.View(), id), consensus.Superseded(s.Store.View(), id)
	}
	if !o.Retired && slices.ContainsFunc(o.Members, func(m wire.Server) bool { return m.ID == id }) {
		o.CAKey = ca.KeyPEM()
		if s.Keys != nil {
			o.Keys = s.Keys.Keys().Encode()
		}
	}
	return o
}

func (s *Source) sendEntries(w io.Writer, first, last uint64) error {
	out := gob.NewEncoder(w)
	if err := s.Files.Entries(first, last, func(e *raft.Log) error { return out.Encode(e) }); err != nil {
		return err
	}
	return out.Encode(&raft.Log{})
}

func (s *Source) sendSnapshot(w http.ResponseWriter, after uint64) error {
	meta, state, err := s.Files.Snapshot(after)
	if err != nil {
		refuse(w, http.StatusServiceUnavailable, err.Error())
		return err
	}
	if meta == nil {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	defer state.Close() // read-only
	if err := json.NewEncoder(w).Encode(meta); err != nil {
		return err
	}
	_, err = io.Copy(w, state)
	return err
}

// refuse responds with a Kubernetes Status, which is a wire.Error too.
func refuse(w http.ResponseWriter, code int, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	// If this fails the client is gone.
	_ = json.NewEncoder(w).Encode(map[string]any{"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "message": message})
}
