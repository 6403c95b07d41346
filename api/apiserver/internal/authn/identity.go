// Package authn describes the authenticated sender of a request, including impersonation. Package apiserver
// verifies the credentials.
package authn

import (
	"context"
	"slices"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/rbac"
)

// Identity is the authenticated sender of a request. UID and Extra are optional: UID distinguishes
// users of the same name, and Extra holds further claims of the credential. Node is the node's name if
// the credential is an agent's certificate.
type Identity struct {
	User   string
	UID    string
	Groups []string
	Extra  map[string][]string
	Node   string

	// impersonator is the real sender of an impersonated request, else nil.
	impersonator *Identity
	// byToken is set if the credential is a token.
	byToken bool
}

// sender returns the real sender, also of an impersonated request.
func (i Identity) sender() Identity {
	if i.impersonator != nil {
		return *i.impersonator
	}
	return i
}

// Impersonator returns who sends the request as this identity, or nil.
func (i Identity) Impersonator() *Identity { return i.impersonator }

// FromToken returns id, marked as authenticated by a token.
func FromToken(id Identity) Identity {
	id.byToken = true
	return id
}

// UsesToken reports whether the sender was authenticated by a token, which may be revoked or
// expire while the request runs.
func (i Identity) UsesToken() bool { return i.sender().byToken }

// Payer returns the client whose limits a request counts against. That is the real sender of an
// impersonated request. All service accounts of a namespace are one client, because a tenant can
// create any number of them.
func (i Identity) Payer() string {
	user := i.sender().User
	if namespace, _, ok := SplitServiceAccount(user); ok {
		return "system:serviceaccounts:" + namespace
	}
	return user
}

// SenderName returns the user who has sent the request, also if it impersonates another.
func (i Identity) SenderName() string { return i.sender().User }

// RBACUser returns the identity as an RBAC subject.
func (i Identity) RBACUser() rbac.User { return rbac.User{Name: i.User, Groups: i.Groups} }

// GroupMasters is the group of administrators, who bypass authorization.
const GroupMasters = "system:masters"

// IsAdmin reports whether the identity is in GroupMasters.
func (i Identity) IsAdmin() bool { return slices.Contains(i.Groups, GroupMasters) }

type identityKey struct{}

// NewContext returns a context that carries the identity.
func NewContext(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// FromContext returns the identity of a request, or the zero value.
func FromContext(ctx context.Context) Identity {
	id, _ := ctx.Value(identityKey{}).(Identity)
	return id
}
