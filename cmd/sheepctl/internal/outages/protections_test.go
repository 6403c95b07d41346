//go:build linux

package outages

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// rotateAdmin takes the steps of `cluster rotate-admin`, and then uses the server's own kubeconfig again.
func (s *sequence) rotateAdmin() {
	source, err := pki.OpenSource(s.TempDir(), "admin")
	s.must(err)
	csr, err := pki.NewCSR(source.Key(), nil)
	s.must(err)
	var issued wire.RenewResponse
	s.must(s.call(http.MethodPost, join.PathAdminCertificate, wire.RenewRequest{CSR: string(csr)}, &issued))
	der, err := x509.MarshalPKCS8PrivateKey(source.Key())
	s.must(err)
	config := rest.CopyConfig(s.cluster.Config)
	config.CertData, config.KeyData = []byte(issued.Certificate), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	client := kubernetes.NewForConfigOrDie(config).CoreV1().RESTClient()
	s.must(client.Post().AbsPath(join.PathRotateAdmin).Body([]byte("{}")).Do(s.ctx).Error())
	time.Sleep(5 * time.Second)
	s.useServer(s.firstServer())
}

// tokenClient uses a new token Secret of the account robot, which must be able to list pods.
func (s *sequence) tokenClient(name string, labels map[string]string) *kubernetes.Clientset {
	secret := &corev1.Secret{Type: corev1.SecretTypeServiceAccountToken}
	secret.Name, secret.Labels, secret.Annotations = name, labels, map[string]string{corev1.ServiceAccountNameKey: "robot"}
	secret, err := s.api.CoreV1().Secrets("default").Create(s.ctx, secret, metav1.CreateOptions{})
	s.must(err)
	client := s.clientOf(secret)
	_, err = client.CoreV1().Pods("default").List(s.ctx, metav1.ListOptions{})
	s.must(err)
	return client
}

func (s *sequence) clientOf(secret *corev1.Secret) *kubernetes.Clientset {
	config := rest.CopyConfig(s.cluster.Config)
	config.CertData, config.KeyData, config.BearerToken = nil, nil, string(secret.Data[corev1.ServiceAccountTokenKey])
	return kubernetes.NewForConfigOrDie(config)
}

//gate:slow
func TestRestoreKeepsProtections(t *testing.T) {
	withDatabase(t, func(s *sequence) {
		for _, name := range []string{"gone", "stays"} {
			grant := &rbacv1.ClusterRoleBinding{RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "view"}}
			grant.Name, grant.Annotations = access.UserPrefix+name, map[string]string{access.AnnotationLifetime: "24h"}
			_, err := s.api.RbacV1().ClusterRoleBindings().Create(s.ctx, grant, metav1.CreateOptions{})
			s.must(err)
		}
		s.sheepctl("create", "serviceaccount", "robot")
		s.sheepctl("create", "rolebinding", "robot", "--clusterrole=view", "--serviceaccount=default:robot")
		leaked, renewed := s.tokenClient("leaked", nil), s.tokenClient("of-helm", map[string]string{"app.kubernetes.io/managed-by": "Helm"})
		s.must(s.saveState())
		s.sheepctl("delete", "secret/leaked", "secret/of-helm", "rolebinding/robot")
		stolen, passphrase := s.api, "shepherd-"+rand.Text()
		expelled := nodeNames[slices.IndexFunc(nodeNames, func(name string) bool { return name != s.home().name })]
		s.site.host(expelled).cutPower()
		s.sheepctl("delete", "node", expelled)
		s.sheepctl("delete", "clusterrolebinding", access.UserPrefix+"gone")
		s.must(s.changeSchedule(backup.Change{Passphrase: passphrase}))
		s.rotateAdmin()

		s.must(s.repeatRestore())
		s.wantError(errors.New(s.printed.String()), "stay in force", "access grant gone", "the backup passphrase",
			"stays in force: the deletion of the token Secret default/leaked", "stays in force: the deletion of the RoleBinding default/robot")
		for _, client := range []*kubernetes.Clientset{leaked, renewed} {
			if _, err := client.CoreV1().Pods("default").List(s.ctx, metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
				s.Errorf("a deleted token gets %v", err)
			}
		}
		secret, err := s.api.CoreV1().Secrets("default").Get(s.ctx, "of-helm", metav1.GetOptions{})
		s.must(err)
		if _, err := s.clientOf(secret).CoreV1().Pods("default").List(s.ctx, metav1.ListOptions{}); !apierrors.IsForbidden(err) {
			s.Errorf("the new token, whose binding was deleted, gets %v", err)
		}
		if _, err := stolen.CoreV1().Secrets("").List(s.ctx, metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
			s.Errorf("the rotated credentials get %v", err)
		}
		if grants := s.sheepctl("get", "clusterrolebindings", "-oname"); strings.Contains(grants, ":gone") || !strings.Contains(grants, ":stays") {
			s.Errorf("the grants are among:\n%s", grants)
		}
		view := s.server(s.firstServer()).Store().View()
		if err := join.CheckNodeKey(view, expelled, ""); !errors.Is(err, join.ErrRevoked) {
			s.Errorf("the key of the expelled node gets %v", err)
		}
		if schedule := view.Get(fsm.Key{Resource: backup.Resource, Name: "schedule"}); !strings.Contains(string(schedule.Data), `"passphrase":"`+passphrase) {
			s.Error("the schedule has its old passphrase again")
		}

		s.loseServer()
		s.must(s.repeatRestore())
		s.wantError(errors.New(s.printed.String()), "what was revoked or rotated is unknown", "makes these access grants valid")
	})
}
