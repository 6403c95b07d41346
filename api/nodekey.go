package api

import (
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/shepherd-project/shepherd/fsm"
)

// nodeKeyPrefix begins the credential ID of an agent. That is in Identity.Extra, and so reaches
// the leader and the audit log.
const nodeKeyPrefix = "KeySHA256="

// SetNodeKey records the hash of the key in an agent's certificate.
func (i *Identity) SetNodeKey(hash string) {
	i.Extra = map[string][]string{user.CredentialIDKey: {nodeKeyPrefix + hash}}
}

// NodeKey returns what SetNodeKey recorded. It is empty in a review, and in a write that an
// older server has forwarded.
func (i Identity) NodeKey() string {
	for _, id := range i.Extra[user.CredentialIDKey] {
		if hash, ok := strings.CutPrefix(id, nodeKeyPrefix); ok {
			return hash
		}
	}
	return ""
}

// checkNodeKey repeats an agent's authentication in the view that its request reads or changes.
// The server that received the request may not have applied the deletion of its Node yet.
func (a *accessControl) checkNodeKey(view *fsm.View, id Identity) error {
	if a.checkNode == nil {
		return nil
	}
	if err := a.checkNode(view, id.Node, id.NodeKey()); err != nil {
		return apierrors.NewUnauthorized(err.Error())
	}
	return nil
}
