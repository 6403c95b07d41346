package backup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/deleted"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	clusterRoleBindings = "clusterrolebindings.rbac.authorization.k8s.io"
	roleBindings        = "rolebindings.rbac.authorization.k8s.io"
	serviceAccounts     = "serviceaccounts"
	secrets             = "secrets"
	namespaces          = "namespaces"
)

// accessEdit keeps the tokens and permissions ended that a later state has ended.
//
// A restore is often meant to undo a deletion, so an object returns if it has probably gone with something larger.
// A token names the UIDs of its Secret and its account. Whichever of the two returns therefore gets a new UID.
type accessEdit struct {
	*stateEdit
	later laterView
	// edited has the objects that differ from the backup's. nil stands for a removal.
	edited  map[fsm.Key]object
	newUIDs map[types.UID]types.UID
	kept    []string
}

// carryAccess describes what it has changed.
func (e *stateEdit) carryAccess(later laterView) []string {
	a := &accessEdit{stateEdit: e, later: later, edited: map[fsm.Key]object{}, newUIDs: map[types.UID]types.UID{}}
	visit(e, clusterRoleBindings, a.carryBinding)
	visit(e, roleBindings, a.carryBinding)
	visit(e, serviceAccounts, a.carryAccount)
	if count := len(a.newUIDs); count > 0 {
		a.note("the end of the tokens of %d deleted service account(s); the accounts return", count)
	}
	for _, o := range protectingObjects(e.view) {
		if o.Key.Resource != secrets {
			continue
		}
		if secret, ok := a.decode(&o).(*corev1.Secret); ok {
			a.carryToken(o.Key, secret)
		}
	}
	a.followNewUIDs()
	for _, key := range slices.SortedFunc(maps.Keys(a.edited), func(a, b fsm.Key) int { return cmp.Compare(a.String(), b.String()) }) {
		e.replace(key, a.edited[key])
	}
	return a.kept
}

func (a *accessEdit) note(format string, args ...any) {
	a.kept = append(a.kept, fmt.Sprintf(format, args...))
}

// decode returns a copy, or nil for a missing object.
func (a *accessEdit) decode(o *fsm.Object) object {
	if o == nil {
		return nil
	}
	decoded, err := a.decoder.Decode(o)
	if err != nil {
		a.err = errors.Join(a.err, err)
		return nil
	}
	return decoded.DeepCopyObject().(object)
}

// successor returns the object that has a name in the later state, or nil.
func (a *accessEdit) successor(key fsm.Key) object {
	if o := a.later.Get(key); o != nil && !o.Deleting {
		return a.decode(o)
	}
	return nil
}

func (a *accessEdit) wasDeleted(key fsm.Key) bool {
	saved := a.view.Get(key)
	return saved != nil && isGone(saved, a.later.Get(key))
}

func (a *accessEdit) wentWithNamespace(key fsm.Key) bool {
	if key.Namespace == "" || a.later.deletedAlone[key] {
		return false
	}
	return a.wasDeleted(key) && a.wasDeleted(fsm.Key{Resource: namespaces, Name: key.Namespace})
}

// hasOwner ignores the owners that Shepherd itself gives to a token Secret and to the RoleBinding of a grant.
func hasOwner(obj metav1.Object) bool {
	_, isSecret := obj.(*corev1.Secret)
	return slices.ContainsFunc(obj.GetOwnerReferences(), func(r metav1.OwnerReference) bool {
		isAccount := isSecret && r.Kind == "ServiceAccount"
		isGrant := r.Kind == "ClusterRoleBinding" && strings.HasPrefix(r.Name, access.UserPrefix)
		return !isAccount && !isGrant
	})
}

// partsOf takes either kind of binding.
func partsOf(binding object) (name string, role *rbacv1.RoleRef, subjects *[]rbacv1.Subject) {
	if b, ok := binding.(*rbacv1.RoleBinding); ok {
		return "RoleBinding " + b.Namespace + "/" + b.Name, &b.RoleRef, &b.Subjects
	}
	b := binding.(*rbacv1.ClusterRoleBinding)
	return "ClusterRoleBinding " + b.Name, &b.RoleRef, &b.Subjects
}

func (a *accessEdit) carryBinding(key fsm.Key, saved object) {
	if grant, isGrant := strings.CutPrefix(key.Name, access.UserPrefix); isGrant && a.wasDeleted(fsm.Key{Resource: clusterRoleBindings, Name: key.Name}) {
		a.edited[key] = nil
		if key.Resource == clusterRoleBindings {
			a.note("the end of the access grant %s", grant)
		}
		return
	}
	successor := a.successor(key)
	isManaged := hasOwner(saved) || deleted.IsDeployed(saved)
	returns := isManaged || a.wentWithNamespace(key)
	isUnproven := returns && !isManaged && successor == nil && !a.later.hasEnd[key.Namespace]
	if isUnproven {
		a.returning = append(a.returning, key.Namespace+"/"+key.Name)
	}
	if successor == nil && !returns {
		name, _, _ := partsOf(saved)
		a.edited[key] = nil
		a.note("the deletion of the %s", name)
		return
	}
	binding := saved.DeepCopyObject().(object)
	isOfEnd := successor == nil && !isManaged && len(a.later.edits[key]) > 0
	if isOfEnd { // the last version that went with the namespace
		successor = a.decode(a.later.edits[key][len(a.later.edits[key])-1])
	}
	if successor != nil && (!returns || isOfEnd) {
		// A binding's role is immutable, so users change it by creating the binding again.
		name, role, _ := partsOf(binding)
		if _, laterRole, _ := partsOf(successor); *laterRole != *role {
			*role = *laterRole
			a.edited[key] = binding
			a.note("the change to the %s %s in the %s", role.Kind, role.Name, name)
		}
	}
	for _, o := range a.later.edits[key] {
		if edit := a.decode(o); edit != nil {
			a.carrySubjects(key, binding, edit)
		}
	}
}

// carrySubjects removes from a copy of the backup's binding the subjects that its successor lacks.
func (a *accessEdit) carrySubjects(key fsm.Key, binding, successor object) {
	describe := func(s rbacv1.Subject) string {
		if s.Kind == rbacv1.ServiceAccountKind {
			return s.Kind + " " + cmp.Or(s.Namespace, key.Namespace) + "/" + s.Name
		}
		return s.Kind + " " + s.Name
	}
	_, _, laterSubjects := partsOf(successor)
	stays := map[string]bool{}
	for _, s := range *laterSubjects {
		stays[describe(s)] = true
	}
	name, _, subjects := partsOf(binding)
	*subjects = slices.DeleteFunc(*subjects, func(s rbacv1.Subject) bool {
		if stays[describe(s)] {
			return false
		}
		a.edited[key] = binding
		a.note("the removal of %s from the %s", describe(s), name)
		return true
	})
}

// carryAccount takes the UID of an account that was created again, so that the tokens of running pods stay valid.
func (a *accessEdit) carryAccount(key fsm.Key, saved *corev1.ServiceAccount) {
	uid := uuid.NewUUID()
	if now := a.later.Get(key); now != nil {
		uid = types.UID(now.UID)
	}
	if uid != saved.UID {
		a.renew(key, saved.DeepCopy(), uid)
	}
}

func (a *accessEdit) renew(key fsm.Key, obj object, uid types.UID) {
	a.newUIDs[types.UID(a.view.Get(key).UID)] = uid
	obj.SetUID(uid)
	a.edited[key] = obj
}

func (a *accessEdit) carryToken(key fsm.Key, secret *corev1.Secret) {
	if secret.Type != corev1.SecretTypeServiceAccountToken || len(secret.Data[corev1.ServiceAccountTokenKey]) == 0 {
		return
	}
	_, lostAccount := a.newUIDs[types.UID(secret.Annotations[corev1.ServiceAccountUIDKey])]
	if !a.wasDeleted(key) && !lostAccount {
		return
	}
	name := key.Namespace + "/" + key.Name
	successor, _ := a.successor(key).(*corev1.Secret)
	isReplaced := successor != nil && successor.UID != secret.UID &&
		successor.Annotations[corev1.ServiceAccountNameKey] == secret.Annotations[corev1.ServiceAccountNameKey]
	switch {
	case isReplaced: // clients have the new token by now
		successor.OwnerReferences = secret.OwnerReferences
		a.renew(key, successor, successor.UID)
		a.note("the replacement of the token in the Secret %s", name)
	case a.wentWithNamespace(key) || hasOwner(secret) || deleted.IsDeployed(secret):
		delete(secret.Data, corev1.ServiceAccountTokenKey)
		delete(secret.Annotations, corev1.ServiceAccountUIDKey)
		secret.Immutable = nil // or it would get no token
		a.renew(key, secret, uuid.NewUUID())
		a.note("the end of the token in the Secret %s, which returns with a new token", name)
	default:
		a.edited[key] = nil
		a.note("the deletion of the token Secret %s", name)
	}
}

// followNewUIDs keeps the garbage collector from the objects whose owner has a new UID.
func (a *accessEdit) followNewUIDs() {
	oldUIDs := map[string][][]byte{} // by namespace
	for key, obj := range a.edited {
		if old := a.view.Get(key).UID; obj != nil && old != string(obj.GetUID()) {
			oldUIDs[key.Namespace] = append(oldUIDs[key.Namespace], []byte(old))
		}
	}
	for o := range a.view.All() {
		if !slices.ContainsFunc(oldUIDs[o.Key.Namespace], func(uid []byte) bool { return bytes.Contains(o.Data, uid) }) {
			continue
		}
		obj, isEdited := a.edited[o.Key]
		if !isEdited {
			obj = a.decode(o)
		}
		if obj == nil {
			continue
		}
		owners := obj.GetOwnerReferences()
		for i := range owners {
			if uid, isNew := a.newUIDs[owners[i].UID]; isNew {
				owners[i].UID = uid
				a.edited[o.Key] = obj
			}
		}
		obj.SetOwnerReferences(owners)
	}
}

// replace stores an object under its own UID. nil removes the key.
func (e *stateEdit) replace(key fsm.Key, obj object) {
	if obj == nil {
		e.remove(key)
		return
	}
	data, err := resource.Encode(obj)
	e.err = errors.Join(e.err, err)
	if e.view.Get(key).UID == string(obj.GetUID()) {
		e.put(key, data)
		return
	}
	e.remove(key)
	e.ops = append(e.ops, fsm.Op{Verb: fsm.Create, Key: key, UID: string(obj.GetUID()), Deleting: obj.GetDeletionTimestamp() != nil, Data: data})
}
