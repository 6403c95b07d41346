package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
)

func TestGrantWithSeveralRoles(t *testing.T) {
	s, dir := bootstrap(t, "a"), t.TempDir()
	c := terminal{t, s}
	as := " --kubeconfig " + dir + "/first"
	c.ok("create namespace staging")
	c.ok("create namespace shop")
	eventually(t, 20*time.Second, "the default roles", func() error {
		role, err := s.clientset(t).RbacV1().ClusterRoles().Get(t.Context(), "edit", metav1.GetOptions{})
		if err == nil && !strings.Contains(role.String(), "pods/log") {
			return &unexpected{"edit does not include view yet"}
		}
		return err
	})
	c.ok("access grant dev --role edit -n staging --expires 90d --file "+dir+"/first", "their databases: shop.", "sheepctl apply -n shop")
	before := c.ok("access list")
	c.fails("access grant dev --role view -n shop --expires 1d", "cannot shorten")
	c.fails("access grant dev --role view -n shop --file "+dir+"/missing/x", "cannot create")
	c.fails("access grant dev --file "+dir+"/second", "has access already")
	c.fails("access grant dev --role admin -n staging --file "+dir+"/second", "sheepctl access revoke dev -n staging")
	c.fails("access revoke dev -n shop", "nothing was revoked")
	c.ok("access list", before)
	c.fails("get pods -n shop"+as, "Forbidden")

	out := c.ok("access grant dev --role view -n shop", "all earlier kubeconfigs of dev gain it", "edit in namespace staging")
	if expiry := strings.Fields(before)[6]; !strings.Contains(out, expiry) || strings.Contains(out, "wrote") {
		t.Errorf("a further role must keep the expiry %s, and needs no file:\n%s", expiry, out)
	}
	c.ok("access list", "view in namespace shop, edit in namespace staging")
	c.ok("get pods -n shop" + as)
	c.fails("create configmap x -n shop"+as, "forbidden")
	c.ok("create secret generic login --from-literal password=old" + as)
	c.ok(`patch secret login -p {"stringData":{"password":"hunter"}}` + as)
	if out := c.ok("history edit", "secret/staging/login: it was edited; data.password; by dev"); strings.Contains(out, "hunter") {
		t.Errorf("the history has a value:\n%s", out)
	}

	c.ok("access revoke dev -n shop", "keeps the role edit in namespace staging")
	c.fails("get pods -n shop"+as, "Forbidden")
	c.ok("get pods" + as)
	c.ok("access grant dev --role admin -n shop")
	c.ok("create rolebinding own --clusterrole view --user shepherd:user:dev -n shop" + as)
	c.fails("access revoke dev -n shop", "another RoleBinding still gives dev the role view in namespace shop")
	c.ok("delete rolebinding own -n shop")
	c.fails("get pods -n shop"+as, "Forbidden")
	c.ok("create rolebinding own --clusterrole view --user shepherd:user:dev -n staging")
	c.ok("access revoke dev -n staging", "revoked the access of dev")
	c.ok("access grant dev --role view -n shop --file " + dir + "/second")
	c.fails("get pods -n shop"+as, "was revoked")
}

func TestSecondAdministrator(t *testing.T) {
	s, dir := bootstrap(t, "a"), t.TempDir()
	c := terminal{t, s}
	c.ok("create namespace shop")
	c.ok("create clusterrole monitoring --verb get,post --non-resource-url *")
	c.ok("access grant operator --role cluster-admin --file " + dir + "/operator")
	c.ok("access grant owner --role cluster-admin -n shop --file " + dir + "/owner")
	c.ok("access grant monitor --role monitoring --file " + dir + "/monitor")
	operator := " --kubeconfig " + dir + "/operator"
	c.ok("backup schedule --interval 6h")
	for _, command := range []string{"backup now", "backup volumes", "backup schedule --interval 12h", "notify list", "cluster promote a"} {
		c.ok(command + operator)
		c.fails(command + " --kubeconfig " + dir + "/owner")
		c.fails(command+" --kubeconfig "+dir+"/monitor", "cluster-admin")
	}
	change := filepath.Join(dir, "change")
	check(t, os.WriteFile(change, []byte(`{"passphrase":"a passphrase that is long enough"}`), 0o600))
	c.fails("create --raw " + backup.PathSchedule + " -f " + change + operator)
	c.ok("create --raw " + backup.PathSchedule + " -f " + change)
	c.fails("backup passphrase "+dir+"/pass"+operator, "admin.kubeconfig")
	c.fails("backup save --no-encryption "+dir+"/backup"+operator, "admin.kubeconfig")
	for _, path := range []string{backup.PathFile, volumebackup.PathRead + "x", volumebackup.PathStatus + "/../backup/passphrase"} {
		c.fails("get --raw "+path+operator, "logged in")
	}
	for _, path := range []string{
		wire.PathRotateToken, wire.PathRotateKey, join.PathAdminCertificate, join.PathRotateAdmin, join.PathRotateCA, join.PathReassignNode,
	} {
		c.fails("create --raw "+path+" -f "+change+operator, "logged in")
	}
	c.ok("access revoke operator")
	c.fails("notify list"+operator, "revoked")
}
