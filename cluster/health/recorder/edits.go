package recorder

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/fsm"
)

const roleResource, clusterRoleResource = "roles.rbac.authorization.k8s.io", "clusterroles.rbac.authorization.k8s.io"

// editedKinds are the resources whose edit is an event, with their names in subjects.
var editedKinds = map[string]string{
	"secrets": "secret", bindingResource: "rolebinding", grantResource: "clusterrolebinding",
	roleResource: "role", clusterRoleResource: "clusterrole",
}

// editNote says who has changed a Secret's data or a permission. It has the names of fields, and never a value.
// It returns nil for a change of the metadata alone, and for the routine work of Helm and of operators on Secrets.
func (c change) editNote() (*history.Event, error) {
	key, stored := c.op.Key, c.view.Get(c.op.Key)
	if c.deletes || c.op.Verb == fsm.Delete {
		return c.deletionNote()
	}
	isBinding := key.Resource == bindingResource || key.Resource == grantResource
	if stored == nil && !isBinding { // each installation creates Secrets and roles
		return nil, nil
	}
	if key.Resource == "secrets" {
		secret, err := decodeAs[metav1.Object](stored)
		if err != nil {
			return nil, err
		}
		isOperator := strings.HasPrefix(c.user, "system:serviceaccount:") && metav1.GetControllerOfNoCopy(secret) != nil
		if isOperator || strings.HasPrefix(key.Name, "sh.helm.release.") {
			return nil, nil
		}
	}
	id := fmt.Sprint(key.Namespace, ".", c.op.UID, ".", c.view.Revision())
	e := c.blankNote(history.Edit, id, path.Join(editedKinds[key.Resource], key.Namespace, key.Name))
	e.Resource, e.Namespace, e.Name = key.Resource, key.Namespace, key.Name
	if stored == nil {
		role, err := roleOf(c.written())
		if err != nil {
			return nil, err
		}
		e.Message = record.Line("it was created with the role " + role)
		return &e, nil
	}
	before, beforeErr := fieldsOf(stored)
	after, afterErr := fieldsOf(c.written())
	if err := errors.Join(beforeErr, afterErr); err != nil {
		return nil, err
	}
	var changed []string
	for _, field := range slices.Concat(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(after))) {
		if !equality.Semantic.DeepEqual(before[field], after[field]) {
			changed = append(changed, field)
		}
	}
	if len(changed) == 0 {
		return nil, nil
	}
	slices.Sort(changed)
	e.Message, e.Detail = "it was edited", record.Line(strings.Join(slices.Compact(changed), ", "))
	return &e, nil
}

// roleOf returns the name of the role that a binding of either kind gives.
func roleOf(binding *fsm.Object) (string, error) {
	obj, err := resource.Decode(binding)
	switch obj := obj.(type) {
	case *rbacv1.RoleBinding:
		return obj.RoleRef.Name, err
	case *rbacv1.ClusterRoleBinding:
		return obj.RoleRef.Name, err
	}
	return "", err
}

// fieldsOf returns what matters of one of the editedKinds, by path.
func fieldsOf(o *fsm.Object) (map[string]any, error) {
	obj, err := resource.Decode(o)
	fields := map[string]any{}
	switch obj := obj.(type) {
	case *corev1.Secret:
		for key, value := range obj.Data {
			fields["data."+key] = string(value)
		}
	case *rbacv1.RoleBinding:
		fields["subjects"] = obj.Subjects
	case *rbacv1.ClusterRoleBinding:
		fields["subjects"] = obj.Subjects
	case *rbacv1.Role:
		fields["rules"] = obj.Rules
	case *rbacv1.ClusterRole:
		fields["rules"], fields["aggregationRule"] = obj.Rules, obj.AggregationRule
	}
	return fields, err
}
