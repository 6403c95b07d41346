package world

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

const (
	// rotationLimit includes the wait for the pods' tokens, which each interruption may begin again.
	rotationLimit = 20 * time.Minute
	// stepTime is about as long as a request and its effects on the servers' disks take.
	stepTime = 30 * time.Millisecond
)

// rotation is an operator who replaces the CA with the code of `sheepctl cluster rotate-ca`. The fault's
// target is killed during each request that changes something.
type rotation struct {
	w     *world
	fault plan.Fault
	// The operator's kubeconfig.
	bundle, cert, key []byte

	kill        context.CancelFunc // ends the running command
	phase       join.CAPhase
	interrupted map[string]bool // by phase and path
	outages     sync.WaitGroup
}

// rotateCA is the check "rotation".
func (w *world) rotateCA(f plan.Fault) {
	dir := w.servers[0].Disk.Path(dataDir + "/pki")
	old, err := pki.LoadCA(dir)
	must(err)
	admin, err := pki.OpenSource(dir, "admin")
	must(err)
	forged, err := old.EphemeralAdmin(admin.Leaf())
	must(err)
	r := &rotation{w: w, fault: f, bundle: old.BundlePEM(), interrupted: map[string]bool{}}
	r.cert, r.key, err = admin.PEM()
	must(err)
	pods := w.running()

	if err := r.run(); err != nil {
		w.trace.Failf("rotation", "it has not ended in the phase %s: %v", r.phase, err)
		return
	}
	r.outages.Wait()
	w.trace.Count("replacements of the CA")
	if f.Target != plan.AllServers && !reflect.DeepEqual(pods, w.running()) { // without any server, leases run out
		w.trace.Failf("rotation", "the pods were %v, and are %v", pods, w.running())
	}
	if w.await("all servers vote and agree", w.whole) {
		w.checkReplaced(old, forged)
	}
}

// run repeats the command until it succeeds.
func (r *rotation) run() error {
	limit, cancel := context.WithTimeout(context.Background(), rotationLimit)
	defer cancel()
	for {
		ctx, kill := context.WithCancel(limit)
		r.kill = kill
		say := func(format string, args ...any) { r.w.trace.Logf("operator", format, args...) }
		operator := &join.CAOperator{Post: r.post, Kubeconfig: r, Say: say}
		_, err := operator.Run(ctx)
		kill()
		if err == nil || errors.Is(err, join.ErrRefused) || limit.Err() != nil {
			return err
		}
		r.w.trace.Logf("operator", "the command has ended, and is repeated: %v", err)
		time.Sleep(r.fault.For)
	}
}

func (r *rotation) post(ctx context.Context, path string, in, out any) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	step := fmt.Sprint(r.phase, path)
	poll, _ := in.(join.CARequest)
	isPoll := path == join.PathRotateCA && poll.Leave == ""
	if !isPoll && !r.interrupted[step] {
		r.interrupted[step] = true
		r.w.trace.Logf("sim", "the step %s is interrupted", step)
		r.outages.Go(r.interrupt)
	}
	body, err := json.Marshal(in)
	must(err)
	text, err := r.w.request(r.w.anyServer(), http.MethodPost, path, string(body))
	status, responded := errors.AsType[*workload.StatusError](err)
	switch {
	case ctx.Err() != nil: // the response has come too late
		return ctx.Err()
	case responded && (status.Code == http.StatusUnauthorized || status.Code == http.StatusForbidden):
		return fmt.Errorf("%w: %w", join.ErrRefused, err)
	case err != nil:
		return err
	}
	must(json.Unmarshal(text, out))
	if status, ok := out.(*join.CAStatus); ok {
		r.phase = status.Phase
	}
	return nil
}

// interrupt kills the command, or kills the servers of the target or cuts their power.
func (r *rotation) interrupt() {
	time.Sleep(rand.N(stepTime))
	r.w.trace.Count("interrupted steps of a rotation")
	if r.fault.Target == plan.Desk {
		r.kill()
		return
	}
	kind := []plan.Kind{plan.Kill, plan.Power}[rand.N(2)]
	r.w.inject(plan.Fault{Kind: kind, Target: r.fault.Target, For: r.fault.For})
}

// SaveCA is that of join.OperatorFile.
func (r *rotation) SaveCA(bundle []byte, _ bool) error {
	r.bundle = bundle
	return r.connect()
}

// SaveAdmin is that of join.OperatorFile.
func (r *rotation) SaveAdmin(cert, key []byte) error {
	r.cert, r.key = cert, key
	return r.connect()
}

// connect makes all of the administrator's requests use the kubeconfig.
func (r *rotation) connect() error {
	pair, err := tls.X509KeyPair(r.cert, r.key)
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: pki.ServerName, Certificates: []tls.Certificate{pair}}
	config.RootCAs.AppendCertsFromPEM(r.bundle)
	r.w.admin.Transport = &http.Transport{TLSClientConfig: config, MaxIdleConnsPerHost: 16}
	if r.w.load != nil {
		r.w.daemons[plan.CSI].hold()() // it has a copy of the credentials
	}
	return err
}

// checkReplaced requires that no machine accepts the old CA, and that a client which knows only that still reaches the servers.
func (w *world) checkReplaced(old *pki.CA, forged *pki.Source) {
	config := &tls.Config{RootCAs: x509.NewCertPool(), GetClientCertificate: forged.GetClientCertificate}
	config.RootCAs.AddCert(old.Certificate())
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	dirs := map[string]string{}
	for _, s := range w.servers {
		dirs[s.Name] = s.Disk.Path(dataDir + "/pki")
		_, err := request(client, s, http.MethodGet, "/api/v1/secrets", "")
		if status, ok := errors.AsType[*workload.StatusError](err); !ok || status.Code != http.StatusUnauthorized {
			w.trace.Failf("rotation", "%s responds to a certificate of the old CA with: %v", s.Name, err)
		}
	}
	for _, n := range w.nodes {
		dirs[n.Name] = n.Disk.Path(dataDir + "/agent")
	}
	for name, dir := range dirs {
		if ca, err := pki.LoadCA(dir); err != nil || ca.Accepts(old.Pin()) {
			w.trace.Failf("rotation", "%s still accepts the old CA, or has none: %v", name, err)
		}
	}
}
