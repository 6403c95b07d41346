package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/access"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/site"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// saved is what the cluster had at the time of the backup, and must have again.
type saved struct {
	pods       []corev1.Pod
	volumes    []corev1.PersistentVolume
	claims     []corev1.PersistentVolumeClaim
	services   []corev1.Service
	configMaps []corev1.ConfigMap // of kube-system
	drivers    []storagev1.CSINode
	workloads  []succession.Workload
	sites      []site.Site
	grants     map[string]types.UID // those that have not expired, by name
}

func readSaved(b *backup.Backup) (s saved, err error) {
	var ingresses []networkingv1.Ingress
	var routes []gatewayv1.HTTPRoute
	var gateways []gatewayv1.Gateway
	var bindings []rbacv1.ClusterRoleBinding
	errs := []error{
		readKind(b, "pods", "", &s.pods), readKind(b, "persistentvolumes", "", &s.volumes), readKind(b, "persistentvolumeclaims", "", &s.claims),
		readKind(b, "services", "", &s.services), readKind(b, "configmaps", metav1.NamespaceSystem, &s.configMaps),
		readKind(b, "csinodes.storage.k8s.io", "", &s.drivers), readKind(b, "ingresses.networking.k8s.io", "", &ingresses),
		readKind(b, "clusterrolebindings.rbac.authorization.k8s.io", "", &bindings),
		readAs(b, "httproutes."+gatewayv1.GroupName, &routes), readAs(b, "gateways."+gatewayv1.GroupName, &gateways),
	}
	s.sites, s.grants = site.Find(ingresses, routes, gateways), map[string]types.UID{}
	for _, binding := range bindings {
		name, isGrant := strings.CutPrefix(binding.Name, access.UserPrefix)
		expires, unreadable := access.Expiry(&binding)
		if isGrant && binding.DeletionTimestamp == nil && (unreadable != nil || expires.After(time.Now())) {
			s.grants[name] = binding.UID
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(succession.Kinds)) {
		group, _, _ := strings.Cut(succession.Kinds[kind], "/")
		var workloads []succession.Workload
		errs = append(errs, readAs(b, kind+"s."+group, &workloads))
		for _, w := range workloads {
			w.Kind = kind
			s.workloads = append(s.workloads, w)
		}
	}
	return s, errors.Join(errs...)
}

func readKind[T any](b *backup.Backup, kind, namespace string, into *[]T) (err error) {
	*into, err = inBackup[T](b, kind, namespace)
	return err
}

// readAs converts the objects through JSON, for a type other than the one in which they are decoded.
func readAs[T any](b *backup.Backup, kind string, into *[]T) error {
	for o := range b.Store.View().List(kind, "") {
		var typed T
		decoded, errDecode := resource.Decode(o)
		text, errEncode := json.Marshal(decoded)
		if err := errors.Join(errDecode, errEncode, json.Unmarshal(text, &typed)); err != nil {
			return fmt.Errorf("read the backup: %s: %w", o.Key, err)
		}
		*into = append(*into, typed)
	}
	return nil
}
