package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestPrograms runs Argo CD, Vault and kube-scheduler as pods. Each does its job before and after the leader is killed.
//
//gate:release operations
func TestPrograms(t *testing.T) {
	testenv.Long(t)
	stand := newProgramImages(t)
	c := ownCluster(t, 2)
	for _, w := range c.workers {
		noError(t, importImage(w, stand.archive))
	}
	l := &programLab{c: c, admin: c.sheepctl(t)}
	l.users = stand.install(t, c, "users", "testdata/programs/users.yaml")
	l.argo = stand.install(t, c, "argo-cd", filepath.Join(*charts, "argo-cd.yaml"))
	l.vault = stand.install(t, c, "vault", filepath.Join(*charts, "vault.yaml"))
	system := c.sheepctl(t)
	system.namespace = "kube-system"
	system.apply(t, stand.adapt(t, []byte(codeBlock(t, "scheduling.md", "kube-scheduler"))))
	l.users.run(t, "wait", "--for=condition=Ready", "pods", "--all", "--timeout=300s")
	l.argo.run(t, "wait", "--for=condition=Established", "customresourcedefinitions", "--all", "--timeout=300s")
	l.argo.apply(t, application)
	l.configureVault(t)

	for _, round := range []string{"before", "after"} {
		if round == "after" {
			noError(t, c.leader(t).Daemon.Kill())
			c.leader(t)
		}
		t.Run("Argo CD "+round, func(t *testing.T) { l.syncCommit(t, round) })
		t.Run("Vault "+round, l.logIn)
		t.Run("kube-scheduler "+round, func(t *testing.T) { l.schedule(t, round) })
	}
}

// programLab has a client for each namespace.
type programLab struct {
	c                         *testCluster
	admin, users, argo, vault *clientProgram
}

// eventually repeats a command until its output has the text.
func (l *programLab) eventually(t *testing.T, p *clientProgram, want string, args ...string) (out string) {
	t.Helper()
	l.c.await(t, time.Minute, p.name(args), func(context.Context) error {
		var code int
		if out, code = p.try(t, "", args...); code != 0 || !strings.Contains(out, want) {
			return fmt.Errorf("exit code %d, and no %q: %s", code, want, out)
		}
		return nil
	})
	return out
}

func inPod(pod, script string) []string { return []string{"exec", pod, "--", "sh", "-ec", script} }

const application = `
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: shop}
spec: {sourceRepos: ["*"], destinations: [{server: "*", namespace: default}]}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: shop}
spec:
  project: shop
  source: {repoURL: "git://git.users.svc/shop", targetRevision: main, path: .}
  destination: {server: "https://kubernetes.default.svc", namespace: default}
  syncPolicy: {automated: {prune: true, selfHeal: true}}
`

// syncCommit commits a Deployment and a Service with that name in place of the former ones.
func (l *programLab) syncCommit(t *testing.T, name string) {
	const commit = `cd /tmp/shop; cat >shop.yaml; git add .; git -c user.name=test -c user.email=test@example.com commit -qm change; git rev-parse HEAD`
	revision, code := l.users.try(t, manifest(name, 1), "exec", "-i", "git", "--", "sh", "-ec", commit)
	if code != 0 {
		t.Fatal(revision)
	}
	const status = "--output=jsonpath={.status.sync.revision} {.status.sync.status} {.status.health.status} {.status.conditions}"
	l.c.await(t, time.Minute, "the sync", func(context.Context) error {
		out, _ := l.argo.try(t, "", "get", "application", "shop", status)
		if !strings.HasPrefix(out, strings.TrimSpace(revision)) {
			l.argo.run(t, "annotate", "--overwrite", "application", "shop", "argocd.argoproj.io/refresh=normal") // as a webhook of Git would
		}
		if !strings.HasPrefix(out, strings.TrimSpace(revision)+" Synced Healthy") {
			return errors.New(out)
		}
		return nil
	})
	if got, want := l.admin.run(t, "get", "deployments", "--output=jsonpath={.items[*].metadata.name} {.items[*].status.availableReplicas}"), name+" 1"; got != want {
		t.Errorf("the Deployments and their available pods are %q, want %q", got, want)
	}
	// Only its watch tells Argo CD of this deletion.
	l.admin.run(t, "delete", "service", name)
	l.eventually(t, l.admin, name, "get", "service", name)
}

func (l *programLab) configureVault(t *testing.T) {
	l.eventually(t, l.vault, "Sealed", inPod("vault-0", "vault status || [ $? = 2 ]")...)
	var keys struct {
		Unseal []string `json:"unseal_keys_b64"`
		Root   string   `json:"root_token"`
	}
	noError(t, json.Unmarshal([]byte(l.vault.run(t, inPod("vault-0", "vault operator init -key-shares=1 -key-threshold=1 -format=json")...)), &keys))
	l.vault.run(t, inPod("vault-0", fmt.Sprintf(`vault operator unseal %s
		export VAULT_TOKEN=%s
		vault secrets enable kv
		vault kv put kv/shop password=opened
		echo 'path "kv/shop" { capabilities = ["read"] }' | vault policy write shop -
		vault auth enable kubernetes
		vault write auth/kubernetes/config kubernetes_host=https://kubernetes.default.svc
		vault write auth/kubernetes/role/shop bound_service_account_names=default bound_service_account_namespaces=users token_policies=shop`,
		keys.Unseal[0], keys.Root))...)
	l.logInByPublishedKeys(t, keys.Root)
}

// logInByPublishedKeys follows security.md. Vault then verifies a token without any credential for the cluster.
func (l *programLab) logInByPublishedKeys(t *testing.T, root string) {
	const publishKeys = "token-keys --clusterrole=system:service-account-issuer-discovery --group=system:unauthenticated"
	publish := exec.Command("sh", "-ec", `cd "$HOME"; `+codeBlock(t, "security.md", publishKeys)+"cat ca.crt >&2")
	publish.Env = []string{"HOME=" + l.admin.home, "KUBECONFIG=" + l.admin.kubeconfig, "PATH=" + binDir + ":" + os.Getenv("PATH")}
	var ca strings.Builder
	publish.Stderr = &ca
	if err := l.c.desk.Run(publish); err != nil {
		t.Fatalf("%v: %s", err, &ca)
	}
	recipe := strings.NewReplacer("192.168.1.50", l.c.servers[0].IP, "shop:web", "users:default").Replace(codeBlock(t, "security.md", "jwks_url"))
	l.vault.run(t, inPod("vault-0", fmt.Sprintf("cd /tmp; echo '%s' >ca.crt; export VAULT_TOKEN=%s\n%s", &ca, root, recipe))...)
	token := strings.TrimSpace(l.users.run(t, "create", "token", "default", "--audience=vault"))
	l.eventually(t, l.users, "shop", inPod("app", "vault write -field=token_policies auth/shepherd/login role=shop jwt="+token)...)
}

// logIn has a pod read a secret with its own token. Vault asks the API each time, so a token of a deleted pod fails.
func (l *programLab) logIn(t *testing.T) {
	const login = "vault write -field=token auth/kubernetes/login role=shop jwt="
	l.eventually(t, l.users, "opened", inPod("app", "VAULT_TOKEN=$("+login+"@/var/run/secrets/kubernetes.io/serviceaccount/token) vault kv get -field=password kv/shop")...)
	l.users.run(t, "run", "gone", "--image="+webRef)
	token := strings.TrimSpace(l.users.run(t, "create", "token", "default", "--bound-object-kind=Pod", "--bound-object-name=gone"))
	l.users.run(t, inPod("app", login+token)...)
	l.users.run(t, "delete", "pod", "gone", "--now", "--timeout=300s")
	l.eventually(t, l.users, "permission denied", inPod("app", "! "+login+token)...)
}

// schedule creates a pod that the built-in scheduler leaves alone.
func (l *programLab) schedule(t *testing.T, name string) {
	l.users.run(t, "run", name, "--image="+webRef, `--overrides={"spec":{"schedulerName":"second"}}`)
	l.users.run(t, "wait", "--for=condition=Ready", "pod/"+name, "--timeout=300s")
	l.eventually(t, l.users, "second", "get", "events", "--field-selector=reason=Scheduled,involvedObject.name="+name, "--output=jsonpath={.items[*].reportingComponent}")
}
