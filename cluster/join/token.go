package join

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// DefaultTokenTTL is how long a token lets machines join. After half of that time, a
// new one replaces it in the token file.
const DefaultTokenTTL = 365 * 24 * time.Hour

// tokenGrace is how long the record of an expired token is kept. Until then, a machine
// that uses it is told that it has expired.
const tokenGrace = 30 * 24 * time.Hour

// maxTokenRecord bounds a record on its way to the leader, in bytes.
const maxTokenRecord = 4096

func tokenKey(id string) fsm.Key { return fsm.Key{Resource: pki.TokenResource, Name: id} }

// CheckToken looks a presented token up in the view. The error wraps
// pki.ErrTokenUnknown or pki.ErrTokenExpired, or says that the token's record
// cannot be read.
func CheckToken(view *fsm.View, token pki.Token, now time.Time) error {
	o := view.Get(tokenKey(token.ID))
	if o == nil {
		return pki.ErrTokenUnknown
	}
	record, err := pki.DecodeTokenRecord(o.Data)
	if err != nil {
		return err
	}
	return record.Check(token, now)
}

// noteEmpty tells the node of a member that was wiped and joins again. The join needs a leader, whose election may be
// waiting for that member. Without a leader the state may be incomplete, so this server's token file counts too.
func (g *Gate) noteEmpty(r *http.Request, token pki.Token) {
	node, ok := g.cfg.Cluster.(*consensus.Node)
	if !ok || token.Role != pki.RoleServer {
		return
	}
	own, err := pki.ReadToken(TokenPath(g.cfg.DataDir, pki.RoleServer))
	isOwn := err == nil && subtle.ConstantTimeCompare([]byte(own.Reveal()), []byte(token.Reveal())) == 1
	if isOwn || CheckToken(g.cfg.Store.View(), token, node.Now()) == nil {
		node.NoteEmpty(r.URL.Query().Get("name"), r.URL.Query().Get("address"))
	}
}

// TokenPath is the file in which a server keeps its token of a role.
func TokenPath(dataDir string, role pki.Role) string {
	return filepath.Join(dataDir, "token", string(role))
}

var tokenRoles = []pki.Role{pki.RoleServer, pki.RoleAgent}

// TokensGood reports whether EnsureTokens has nothing to do. It looks only at this
// server's own state.
func (g *Gate) TokensGood() bool {
	return !slices.ContainsFunc(tokenRoles, func(role pki.Role) bool {
		return !g.tokenFileGood(TokenPath(g.cfg.DataDir, role), role)
	})
}

// EnsureTokens makes sure that this server's token files hold tokens that are good for
// at least another half of their life. Each server has its own tokens. So if one server
// is lost, machines can still join with the tokens of another.
func (g *Gate) EnsureTokens(ctx context.Context) error {
	g.tokens.Lock()
	defer g.tokens.Unlock()
	if err := g.cfg.Cluster.ReadIndex(ctx); err != nil {
		return fmt.Errorf("check the join tokens: %w", err)
	}
	for _, role := range tokenRoles {
		if path := TokenPath(g.cfg.DataDir, role); !g.tokenFileGood(path, role) {
			if err := g.replaceToken(ctx, path, role); err != nil {
				return err
			}
		}
	}
	return nil
}

// replaceToken puts a fresh token into the file. The token is written to a second file,
// then registered, then renamed. If a step fails, the next call goes on with the same
// token: a directory that cannot be written does not fill the cluster's state with tokens.
func (g *Gate) replaceToken(ctx context.Context, path string, role pki.Role) error {
	fresh := path + ".new"
	if !g.tokenFileGood(fresh, role) {
		token := pki.NewToken(role, g.cfg.CA)
		if err := pki.WriteFile(fresh, []byte(token.Reveal()+"\n")); err != nil {
			return err
		}
		if err := g.registerToken(ctx, token); err != nil {
			return fmt.Errorf("register a %s: %w", token, err)
		}
		g.logger.Info("join token created", "role", role, "id", token.ID, "file", path)
	}
	if err := os.Rename(fresh, path); err != nil {
		return fmt.Errorf("write a join token: %w", err)
	}
	return nil
}

// tokenFileGood reports whether the token in the file can stay. A file that cannot be
// read gets a new token.
func (g *Gate) tokenFileGood(path string, role pki.Role) bool {
	text, err := os.ReadFile(path)
	if err != nil {
		if !errors.Is(err, os.ErrNotExist) {
			g.logger.Debug("cannot read a token file; regenerating it", "error", err)
		}
		return false
	}
	token, err := pki.ParseToken(string(text))
	if err != nil || token.Role != role {
		g.logger.Debug("a token file is corrupt; regenerating it", "file", path)
		return false
	}
	o := g.cfg.Store.View().Get(tokenKey(token.ID))
	if o == nil || token.CAPin != g.cfg.CA.Pin() {
		return false
	}
	record, err := pki.DecodeTokenRecord(o.Data)
	now := g.cfg.Cluster.Now()
	return err == nil && record.Check(token, now) == nil && !record.NeedsRenewal(now)
}

// tokenRegistration is what the leader stores about a token. The secret itself never
// leaves the server that made it.
type tokenRegistration struct {
	ID     string          `json:"id"`
	Record pki.TokenRecord `json:"record"`
}

func (g *Gate) registerToken(ctx context.Context, token pki.Token) error {
	return g.ask(ctx, pathTokens, tokenRegistration{ID: token.ID, Record: token.Record(g.cfg.Cluster.Now(), g.cfg.TokenTTL, "server "+g.cfg.Name)})
}

// keepToken is the leader's half: it stores the record and forgets tokens
// that expired long ago.
func (g *Gate) keepToken(ctx context.Context, body []byte) *wire.Response {
	var reg tokenRegistration
	if err := json.Unmarshal(body, &reg); err != nil || reg.ID == "" || len(body) > maxTokenRecord {
		return wire.Refusal(http.StatusBadRequest, "malformed token registration")
	}
	data, err := reg.Record.Encode()
	if err != nil {
		return wire.Refusal(http.StatusBadRequest, err.Error())
	}
	key := tokenKey(reg.ID)
	return g.decide(ctx, func(view *fsm.View) (change, error) {
		if o := view.Get(key); o != nil {
			if string(o.Data) == string(data) {
				return change{}, nil // it is stored already: this is a second copy of the request
			}
			return change{}, rpc.Errorf(http.StatusConflict, "token ID %s is taken", reg.ID)
		}
		p := change{pre: []fsm.Precondition{{Key: key, Absent: true}}, ops: []fsm.Op{{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID()), Data: data}}}
		for o := range view.List(pki.TokenResource, "") {
			old, err := pki.DecodeTokenRecord(o.Data)
			if err == nil && isObsolete(old, view.Steps(), g.cfg.Cluster.Now()) {
				p.ops = append(p.ops, fsm.Op{Verb: fsm.Delete, Key: o.Key, UID: o.UID})
			}
		}
		return p, nil
	})
}

// isObsolete reports whether a record's grace is over, both by date and by the time that has really
// passed. So a token is valid again once a clock that was far ahead is corrected.
func isObsolete(r pki.TokenRecord, steps fsm.Steps, now time.Time) bool {
	end := r.Expires.Add(tokenGrace)
	return !r.Expires.IsZero() && now.After(end) && now.Sub(steps.Adjust(r.Created, now)) > end.Sub(r.Created)
}
