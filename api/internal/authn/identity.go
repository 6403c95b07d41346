package authn

import (
	"context"
	"slices"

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

	// impersonator is who sends the request as somebody else; nil where nobody does.
	impersonator *Identity
	// byToken: it was proved by a token, which may end before the request.
	byToken bool
}

// sender is who sends the request, whomever it stands for.
func (i Identity) sender() Identity {
	if i.impersonator != nil {
		return *i.impersonator
	}
	return i
}

// Impersonator returns who sends the request as id, or nil.
func Impersonator(id Identity) *Identity { return id.impersonator }

// FromToken returns id, marked as authenticated by a token.
func FromToken(id Identity) Identity {
	id.byToken = true
	return id
}

// UsesToken reports whether the sender was authenticated by a token, which may be revoked or
// expire while the request runs.
func UsesToken(id Identity) bool { return id.sender().byToken }

// Payer is whose share a request takes. An identity that was only put on has none, and
// the service accounts of a namespace have one together: who may make one may make many.
func (i Identity) Payer() string {
	user := i.sender().User
	if namespace, _, ok := SplitServiceAccount(user); ok {
		return "system:serviceaccounts:" + namespace
	}
	return user
}

// RBACUser is the identity as rules name it.
func RBACUser(i Identity) rbac.User { return rbac.User{Name: i.User, Groups: i.Groups} }

// GroupMasters may do everything.
const GroupMasters = "system:masters"

// IsAdmin says whether the identity may do everything.
func IsAdmin(i Identity) bool { return slices.Contains(i.Groups, GroupMasters) }

type identityKey struct{}

func NewContext(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// FromContext is the caller's identity; the zero value when there is none.
func FromContext(ctx context.Context) Identity {
	id, _ := ctx.Value(identityKey{}).(Identity)
	return id
}
