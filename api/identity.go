package api

import (
	"context"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/rbac"
)

// Identity is who sends a request, as its credential proved. UID tells two users of the
// same name apart, and Extra is what else a credential says of its user; both may be
// missing. Node is set for an agent's certificate alone: the name of its node.
type Identity struct {
	User   string
	UID    string
	Groups []string
	Extra  map[string][]string
	Node   string

	// actor is who sends the request as somebody else; nil where nobody does.
	actor *Identity
	// byToken: it was proved by a token, which may end before the request.
	byToken bool
}

// sender is who sends the request, whomever it stands for.
func (i Identity) sender() Identity {
	if i.actor != nil {
		return *i.actor
	}
	return i
}

// impersonator returns who sends the request as id, or nil.
func impersonator(id Identity) *Identity { return id.actor }

// fromToken returns id, marked as authenticated by a token.
func fromToken(id Identity) Identity {
	id.byToken = true
	return id
}

// usesToken reports whether the sender was authenticated by a token, which may be revoked or
// expire while the request runs.
func usesToken(id Identity) bool { return id.sender().byToken }

// Payer is whose share a request takes. An identity that was only put on has none, and
// the service accounts of a namespace have one together: who may make one may make many.
func (i Identity) Payer() string {
	user := i.sender().User
	if namespace, _, ok := splitServiceAccount(user); ok {
		return "system:serviceaccounts:" + namespace
	}
	return user
}

// rbacUser is the identity as rules name it.
func rbacUser(i Identity) rbac.User { return rbac.User{Name: i.User, Groups: i.Groups} }

// groupMasters may do everything.
const groupMasters = "system:masters"

// isAdmin says whether the identity may do everything.
func isAdmin(i Identity) bool { return slices.Contains(i.Groups, groupMasters) }

type identityKey struct{}

func withIdentity(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// identityFrom is the caller's identity; the zero value when there is none.
func identityFrom(ctx context.Context) Identity {
	id, _ := ctx.Value(identityKey{}).(Identity)
	return id
}

// managerFromUserAgent is the field manager of a client that names none: its
// User-Agent up to the first slash.
func managerFromUserAgent(userAgent string) string {
	name, _, _ := strings.Cut(userAgent, "/")
	if len(name) > 128 {
		name = name[:128]
	}
	return name
}
