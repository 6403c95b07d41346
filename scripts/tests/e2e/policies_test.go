package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

// policy is one of a namespace, with this specification.
func policy(name, spec string) string {
	return fmt.Sprintf("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: %s}\nspec: {%s}\n---\n", name, spec)
}

// TestPolicies restricts pods of both workers, and lets them talk again.
func TestPolicies(t *testing.T) {
	c := sharedCluster(t)
	const named = ", ports: [{name: http, containerPort: 8080}]"
	p := space(t, c, "guarded", webPod("server", "w1", "server", named)+webPod("other", "w2", "other", "")+
		webPod("near", "w1", "client", "")+webPod("far", "w2", "client", ""))
	space(t, c, "strangers", webPod("stranger", "w2", "client", ""))
	near, far, stranger := c.caller(t, p.namespace, "near"), c.caller(t, p.namespace, "far"), c.caller(t, "strangers", "stranger")
	p.apply(t, "apiVersion: v1\nkind: Service\nmetadata: {name: server}\nspec: {selector: {role: server}, ports: [{port: 80, targetPort: 8080}]}\n")
	server, other := c.caller(t, p.namespace, "server").pod, c.caller(t, p.namespace, "other").pod
	for _, from := range []caller{near, far, stranger} {
		from.reaches(t, tcp, server, "server")
		from.reaches(t, same, server, "server")
	}

	p.apply(t, policy("deny", "podSelector: {matchLabels: {role: server}}, policyTypes: [Ingress]"))
	for _, from := range []caller{near, far, stranger} {
		from.reaches(t, tcp, server)
		from.reaches(t, udp, server)
		from.reaches(t, tcp, c.service(t, p.namespace, "server").Spec.ClusterIP+":80")
	}
	near.reaches(t, tcp, other, "other")
	staysClosed(t, c, far, server)

	// Peers come and go with their labels. The named port is of TCP.
	p.apply(t, policy("friends", `podSelector: {matchLabels: {role: server}}, ingress: [{ports: [{port: http}], from: [
    {podSelector: {matchLabels: {friend: "yes"}}}, {namespaceSelector: {matchLabels: {friends: "yes"}}}]}]`))
	p.run(t, "label", "pod", "far", "friend=yes")
	far.reaches(t, tcp, server, "server")
	far.reaches(t, tcp, "server:80", "server")
	far.reaches(t, udp, server)
	near.reaches(t, tcp, server)
	stranger.reaches(t, tcp, server)
	p.run(t, "label", "pod", "far", "friend-")
	p.run(t, "label", "namespace", "strangers", "friends=yes")
	stranger.reaches(t, tcp, server, "server")
	far.reaches(t, tcp, server)
	p.run(t, "label", "namespace", "strangers", "friends-")
	stranger.reaches(t, tcp, server)
	p.run(t, "delete", "networkpolicy", "deny", "friends")
	for _, from := range []caller{near, far, stranger} {
		from.reaches(t, tcp, server, "server")
	}

	ip, _, _ := strings.Cut(server, ":")
	p.apply(t, policy("block", "podSelector: {matchLabels: {role: client}}, policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: "+ip+"/32}}]}]"))
	for _, from := range []caller{near, far} {
		from.reaches(t, tcp, other)
		from.reaches(t, tcp, server, "server")
	}
	stranger.reaches(t, tcp, other, "other")
	p.run(t, "delete", "networkpolicy", "block")
	near.reaches(t, tcp, other, "other")
	outsideNames(t, c, p)
	firstPackets(t, c, p, server)
}

// serveEveryName is an upstream DNS server with one address for each name. It returns whether it was asked for a name.
func serveEveryName(t *testing.T, m *machines.Machine, address netip.Addr) (wasAsked func(name string) bool) {
	var conn net.PacketConn
	inNetworkOf(t, m, func(int) (err error) { conn, err = net.ListenPacket("udp4", ":53"); return err })
	t.Cleanup(func() { conn.Close() })
	var asked sync.Map
	go func() {
		for buf := make([]byte, 1500); ; {
			var msg dnsmessage.Message
			n, from, err := conn.ReadFrom(buf)
			if err != nil || msg.Unpack(buf[:n]) != nil {
				return
			}
			q := msg.Questions[0]
			asked.Store(strings.ToLower(q.Name.String()), true)
			msg.Response, msg.RecursionAvailable = true, true
			if q.Type == dnsmessage.TypeA {
				header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 30}
				msg.Answers = []dnsmessage.Resource{{Header: header, Body: &dnsmessage.AResource{A: address.As4()}}}
			}
			if data, err := msg.Pack(); err == nil {
				_, _ = conn.WriteTo(data, from) // the test notices a missing response
			}
		}
	}()
	return func(name string) bool {
		_, found := asked.Load(name)
		return found
	}
}

// outsideNames requires that a pod without any egress resolves the cluster's names, and sends no other name out.
func outsideNames(t *testing.T, c *testCluster, p *clientProgram) {
	const outside = "192.0.2.10"
	wasAsked := serveEveryName(t, c.desk, netip.MustParseAddr(outside))
	agent := c.workers[0]
	restartWith(t, agent, "--dns-servers", c.desk.IP)
	defer c.restore(t)
	defer restartWith(t, agent)
	resolves := func(from caller, name, want string) {
		t.Helper()
		c.await(t, time.Minute, name, func(ctx context.Context) error { return from.resolves(ctx, name, want) })
	}
	isRefused := func(ctx context.Context, from caller, name string) error {
		got, err := from.from.Get(ctx, "http://"+from.pod+"/lookup/host/"+name)
		if err == nil || !strings.Contains(err.Error(), "404") {
			return fmt.Errorf("%s resolves to %q: %v", name, got, err)
		}
		return nil
	}
	allow := func(egress string) {
		p.apply(t, policy("mute", "podSelector: {matchLabels: {role: mute}}, policyTypes: [Egress], egress: ["+egress+"]"))
	}
	resolves(c.caller(t, p.namespace, "near"), "www.example.com.", outside)

	allow("")
	p.apply(t, webPod("mute", "w1", "mute", `, args: [-first, "first.example.com.:80"]`)+
		"apiVersion: v1\nkind: Service\nmetadata: {name: alias}\nspec: {type: ExternalName, externalName: a.example.com}\n")
	p.run(t, "wait", "--for=condition=Ready", "pod/mute", "--timeout=300s")
	mute := c.caller(t, p.namespace, "mute")
	resolves(mute, "server", c.service(t, p.namespace, "server").Spec.ClusterIP)
	resolves(mute, "alias", outside)
	noError(t, isRefused(t.Context(), mute, "www.example.com.")) // also from the cache
	noError(t, agent.Daemon.Kill())
	noError(t, isRefused(t.Context(), mute, "dead.example.com."))
	noError(t, agent.Daemon.Start("--dns-servers", c.desk.IP))
	for _, name := range []string{"first.example.com.", "dead.example.com."} {
		if wasAsked(name) {
			t.Errorf("the query for %s has left the cluster", name)
		}
	}

	for _, egress := range []string{
		"{to: [{namespaceSelector: {}}], ports: [{port: 53, protocol: UDP}]}",
		"{to: [{ipBlock: {cidr: 192.0.2.0/24}}], ports: [{port: 443}]}",
	} {
		allow(egress)
		resolves(mute, "www.example.com.", outside)
		allow("{to: [{podSelector: {}}], ports: [{port: 8080}]}")
		c.await(t, time.Minute, "a refusal", func(ctx context.Context) error {
			return isRefused(ctx, mute, "www.example.com.")
		})
	}
	p.run(t, "delete", "networkpolicy", "mute")
	resolves(mute, "www.example.com.", outside)
}

// staysClosed goes on asking while the agents are dead and start again.
func staysClosed(t *testing.T, c *testCluster, from caller, server string) {
	t.Helper()
	t.Cleanup(func() { c.restore(t) })
	for _, w := range c.workers {
		if err := w.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	from.reaches(t, tcp, server)
	started := make(chan struct{})
	go func() {
		defer close(started)
		c.restore(t)
	}()
	for {
		if name, err := from.ask(t.Context(), tcp, server); err == nil {
			t.Errorf("%s answers while the agents start", name)
		}
		select {
		case <-started:
			return
		default:
		}
	}
}

// firstPackets has pods call out before they do anything else, half of them under a
// policy that was made just before them. The others may call, if the server's node has
// heard of them.
func firstPackets(t *testing.T, c *testCluster, p *clientProgram, server string) {
	pods := policy("silent", "podSelector: {matchLabels: {role: silent}}, policyTypes: [Egress]") +
		policy("welcome", "podSelector: {matchLabels: {role: server}}, ingress: [{from: [{podSelector: {matchLabels: {role: free}}}]}]")
	for _, node := range []string{"w1", "w2"} {
		for _, role := range []string{"silent", "free"} {
			pods += webPod(role+"-"+node, node, role, fmt.Sprintf(`, args: [-first, "%s"]`, server))
		}
	}
	p.apply(t, pods)
	for _, node := range []string{"w1", "w2"} {
		for role, want := range map[string]string{"silent": `first call: "", `, "free": `first call: "server up `} {
			var out string
			c.await(t, time.Minute, "the first call of "+role+"-"+node, func(context.Context) error {
				if out, _ = p.try(t, "", "logs", role+"-"+node); !strings.Contains(out, "first call: ") {
					return errors.New(out)
				}
				return nil
			})
			if !strings.Contains(out, want) {
				t.Errorf("%s-%s says %s", role, node, out)
			}
		}
	}
}
