package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/pki/pkitest"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// permissions has a row for each of Shepherd's own routes, and a column for each kind of caller. A cell is "yes", or the
// status of the refusal. "expired" is a node whose certificate has expired, and RBAC lets "granted" use all non-resource URLs.
// The rotation of the administrator's credentials is last, because it needs no body.
const permissions = `
	method  path                             nobody  token  node  expired  server  user  granted  cluster-admin  certificate
	POST    join                             401     yes    401   401      401     401   401      401            401
	POST    renew                            401     401    yes   yes      403     403   403      403            403
	POST    credential                       401     401    yes   yes      403     403   403      403            403
	POST    node-ca                          401     401    yes   yes      403     403   403      403            403
	POST    heartbeat                        401     401    yes   401      401     401   401      401            401
	GET     volume-tasks                     401     401    yes   401      401     401   401      401            401
	POST    volume-tasks                     401     401    yes   401      401     401   401      401            401
	GET     volume-relay/task/volume/config  401     401    yes   401      401     401   401      401            401
	POST    volume-relay/task/volume/config  401     401    yes   401      401     401   401      401            401
	POST    members                          401     401    403   401      yes     403   403      403            403
	POST    standing                         401     401    403   401      yes     403   403      403            403
	POST    clone                            401     401    403   401      yes     403   403      403            403
	POST    server-ca                        401     401    403   401      yes     403   403      403            403
	GET     repair/offer                     401     401    403   401      yes     403   403      403            403
	GET     servers                          401     401    yes   401      401     403   403      yes            yes
	GET     status                           401     401    401   401      401     403   yes      yes            yes
	GET     diagnosis                        401     401    401   401      401     403   yes      yes            yes
	GET     backups                          401     401    401   401      401     403   yes      yes            yes
	GET     faults                           401     401    403   401      401     403   yes      yes            yes
	POST    faults/none                      401     401    403   401      401     403   yes      yes            yes
	POST    access/none                      401     401    403   401      401     403   403      yes            yes
	GET     findings                         401     401    yes   401      401     yes   yes      yes            yes
	GET     backendcheck                     401     401    yes   401      401     yes   yes      yes            yes
	GET     history                          401     401    yes   401      401     yes   yes      yes            yes
	POST    history/notes                    401     401    403   401      401     403   yes      yes            yes
	POST    transfer                         401     401    401   401      401     403   403      yes            yes
	POST    remove                           401     401    403   401      403     403   403      yes            yes
	POST    promote                          401     401    403   401      403     403   403      yes            yes
	POST    meet                             401     401    401   401      401     403   403      yes            yes
	POST    backup/schedule                  401     401    401   401      401     403   403      yes            yes
	GET     imported-images                  401     401    401   401      401     403   403      yes            yes
	POST    imported-images/copy             401     401    401   401      401     403   403      yes            yes
	GET     volume-backups                   401     401    401   401      401     403   403      yes            yes
	GET     volume-backups/catalog           401     401    401   401      401     403   403      yes            yes
	POST    volume-backups/now               401     401    401   401      401     403   403      yes            yes
	POST    volume-backups/restore           401     401    401   401      401     403   403      yes            yes
	POST    volume-backups/forget            401     401    401   401      401     403   403      yes            yes
	GET     notifications                    401     401    401   401      401     403   403      yes            yes
	POST    notifications/add                401     401    401   401      401     403   403      yes            yes
	POST    notifications/test               401     401    401   401      401     403   403      yes            yes
	POST    notifications/remove             401     401    401   401      401     403   403      yes            yes
	POST    notifications/silence            401     401    401   401      401     403   403      yes            yes
	POST    notifications/drill              401     401    401   401      401     403   403      yes            yes
	GET     backup                           401     401    401   401      401     401   401      401            yes
	GET     backup/passphrase                401     401    401   401      401     401   401      401            yes
	POST    backup/passphrase/saved          401     401    401   401      401     401   401      401            yes
	GET     backup/file                      401     401    401   401      401     401   401      401            yes
	GET     volume-backups/read/none         401     401    401   401      401     401   401      401            yes
	POST    rotate-key                       401     401    401   401      401     401   401      401            yes
	POST    rotate-token                     401     401    403   401      403     403   403      403            yes
	POST    rotate-ca                        401     401    403   401      403     403   403      403            yes
	POST    reassign-node                    401     401    403   401      403     403   403      403            yes
	POST    admin-certificate                401     401    403   401      403     403   403      403            yes
	GET     rotate-admin                     401     401    403   401      403     403   403      403            yes
	POST    rotate-admin                     401     401    403   401      403     403   403      403            yes`

func TestWhoMayUseEachRoute(t *testing.T) {
	callers := startWithCallers(t)
	rows := strings.Split(strings.TrimSpace(permissions), "\n")
	names := strings.Fields(rows[0])[2:]
	for _, row := range rows[1:] {
		cells := strings.Fields(row)
		method, path := cells[0], cells[1]
		var got []string
		for _, name := range names {
			got = append(got, callers[name].admission(t, method, path, "{")) // a malformed body has no effect
		}
		if got, want := strings.Join(got, " "), strings.Join(cells[2:], " "); got != want {
			t.Errorf("%s %s: got %s, want %s", method, path, got, want)
		}
	}

	// Whoever chooses the passphrase can read the backups, and so the CA's key.
	const change = `{"passphrase":"shepherd-ABCDEFGHIJKLMNOPQRSTUVWXYZ"}`
	for name, want := range map[string]string{"cluster-admin": "401", "certificate": "yes"} {
		if got := callers[name].admission(t, http.MethodPost, "backup/schedule", change); got != want {
			t.Errorf("%s chooses the passphrase: got %s, want %s", name, got, want)
		}
	}
}

// A machine that is refused logs the response, and its operator has nothing else to go by.
func TestAMachineLearnsWhyItsCertificateIsRefused(t *testing.T) {
	callers := startWithCallers(t)
	for _, c := range []struct{ caller, method, path, want string }{
		{"nobody", http.MethodPost, "credential", "no certificate was presented"},
		{"server", http.MethodPost, "credential", `server "s2-00000002", and only [agent] may do this`},
		{"nobody", http.MethodGet, "repair/offer", "no certificate was presented"},
		{"node", http.MethodGet, "repair/offer", `agent "w1", and only [server] may do this`},
	} {
		from := callers[c.caller]
		req := rpc.Request{Method: c.method, URL: "https://" + from.address + wire.PathPrefix + c.path}
		err := rpc.CallInto(t.Context(), from.transport.RoundTrip, req, nil)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s asks for %s: got %v, want %q", c.caller, c.path, err, c.want)
		}
	}
}

// caller is a client of a server with one kind of credentials.
type caller struct {
	transport      *http.Transport
	address, token string
}

func (c caller) send(ctx context.Context, method, path, body string) (status int, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+c.address+path, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", "application/json")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	res, err := c.transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	hasNoRoute := res.StatusCode == http.StatusNotFound && strings.HasPrefix(res.Header.Get("Content-Type"), "text/plain")
	if hasNoRoute || res.StatusCode == http.StatusMethodNotAllowed {
		return 0, errors.New("there is no such route")
	}
	return res.StatusCode, nil
}

// admission returns a cell of permissions.
func (c caller) admission(t *testing.T, method, path, body string) string {
	t.Helper()
	if method == http.MethodGet {
		body = ""
	}
	status, err := c.send(t.Context(), method, wire.PathPrefix+path, body)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		return strconv.Itoa(status)
	}
	return "yes"
}

func startAlone(t *testing.T) *instance {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise, cfg.Bootstrap = t.TempDir()+"/data", "s1", listener.Addr().String(), true
	cfg.Listen = func(context.Context) (net.Listener, error) { return listener, nil }
	cfg.Exit = func(reason error) { t.Errorf("the server exits: %v", reason) }
	started, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := started.Stop(); err != nil {
			t.Error(err)
		}
	})
	srv := started.current.Load()
	testenv.Eventually(t, "the server to be ready", srv.isReady)
	return srv
}

// startWithCallers starts a server, and returns a caller for each column of permissions.
func startWithCallers(t *testing.T) map[string]caller {
	srv := startAlone(t)
	ca := &pkitest.Authority{T: t, CA: srv.home.CA, Now: time.Now}
	with := func(source *pki.Source, token string) caller {
		transport := &http.Transport{TLSClientConfig: ca.Verifier().ClientConfig(source)}
		t.Cleanup(transport.CloseIdleConnections)
		return caller{transport, srv.cfg.Advertise, token}
	}
	as := func(role pki.Role, name string) caller { return with(ca.Source(role, name, time.Hour, time.Now()), "") }
	token, err := os.ReadFile(join.TokenPath(srv.cfg.DataDir, pki.RoleAgent))
	if err != nil {
		t.Fatal(err)
	}
	callers := map[string]caller{
		"nobody":        with(nil, ""),
		"token":         with(nil, strings.TrimSpace(string(token))),
		"node":          as(pki.RoleAgent, "w1"),
		"expired":       with(ca.Source(pki.RoleAgent, "w2", time.Second, time.Now().Add(-time.Minute)), ""),
		"server":        as(pki.RoleServer, "s2-00000002"),
		"user":          as(pki.RoleUser, "user"),
		"granted":       as(pki.RoleUser, "granted"),
		"cluster-admin": as(pki.RoleUser, "cluster-admin"),
		"certificate":   as(pki.RoleAdmin, pki.AdminUser),
	}

	expect := func(want int, method, path, body string) error {
		status, err := callers["certificate"].send(t.Context(), method, "/apis/rbac.authorization.k8s.io/v1/"+path, body)
		if err == nil && status != want {
			err = fmt.Errorf("%s %s: status %d", method, path, status)
		}
		return err
	}
	bind := func(name string) error {
		const binding = `{"metadata":{"name":"test-%s"},"roleRef":{"kind":"ClusterRole","name":%[1]q},"subjects":[{"kind":"User","name":%[1]q}]}`
		return expect(http.StatusCreated, http.MethodPost, "clusterrolebindings", fmt.Sprintf(binding, name))
	}
	testenv.Eventually(t, "the default roles", func() error { return expect(http.StatusOK, http.MethodGet, "clusterroles/cluster-admin", "") })
	const role = `{"metadata":{"name":"granted"},"rules":[{"verbs":["*"],"nonResourceURLs":["*"]}]}`
	if err := cmp.Or(expect(http.StatusCreated, http.MethodPost, "clusterroles", role), bind("granted"), bind("cluster-admin")); err != nil {
		t.Fatal(err)
	}
	return callers
}
