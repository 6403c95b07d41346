package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync"
	"testing"
	"time"
)

func successor(t *testing.T, ca *CA) *CA {
	t.Helper()
	both, err := ca.WithSuccessor(now)
	if err != nil {
		t.Fatal(err)
	}
	return both
}

// strictCA is a CA as v0.10.0 has made it.
func strictCA(t *testing.T) *CA {
	t.Helper()
	tmpl, key := rootTemplate("c1"), mustKey(t)
	tmpl.MaxPathLenZero = true
	cert, err := signCA(tmpl, key, now)
	if err != nil {
		t.Fatal(err)
	}
	return caOf("c1", trust{current: newAuthority(cert, key, nil)})
}

// shownBy returns the chain that a server of the CA shows to a member that asks for this name.
func shownBy(t *testing.T, ca *CA, serverName string) []*x509.Certificate {
	t.Helper()
	return shownTo(t, ca, helloOf(t, serverName, tls.VersionTLS13), true)
}

// helloOf returns what Go's client really sends.
func helloOf(t *testing.T, serverName string, minVersion uint16) (hello *tls.ClientHelloInfo) {
	t.Helper()
	near, far := net.Pipe()
	var client sync.WaitGroup
	client.Go(func() {
		_ = tls.Client(near, &tls.Config{ServerName: serverName, MinVersion: minVersion, InsecureSkipVerify: true}).Handshake() // it is refused
	})
	err := tls.Server(far, &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		hello = h
		return nil, errors.Join(errors.New("the hello is enough"), far.Close())
	}}).Handshake()
	client.Wait()
	if hello == nil {
		t.Fatal(err)
	}
	return hello
}

func shownTo(t *testing.T, ca *CA, hello *tls.ClientHelloInfo, isInside bool) (chain []*x509.Certificate) {
	t.Helper()
	source, err := OpenSource(t.TempDir(), "server")
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.Issue(Request{Role: RoleServer, Name: "a", Public: source.Key().Public()}, now)
	if err = errors.Join(err, source.Install(text)); err != nil {
		t.Fatal(err)
	}
	shown, err := NewVerifier(ca, nil).Serving(source, func(*tls.ClientHelloInfo) bool { return isInside })(hello)
	if err != nil {
		t.Fatal(err)
	}
	if chain, err = x509.ParseCertificates(bytes.Join(shown.Certificate, nil)); err != nil {
		t.Fatal(err)
	}
	return chain
}

// verifyAsClient checks a chain as package tls does.
func verifyAsClient(chain []*x509.Certificate, caFile []byte) error {
	options := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), DNSName: ServerName, CurrentTime: now}
	options.Roots.AppendCertsFromPEM(caFile)
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(options)
	return err
}

func TestVerifierFollowsAReplacement(t *testing.T) {
	live := testCA(t)
	old, verifier := live.Snapshot(), NewVerifier(live, nil)
	both := successor(t, old)
	request := Request{Role: RoleAgent, Name: "n"}
	oldCert, newCert := issue(t, old, request, now), issue(t, both.Switched(), request, now)
	for _, step := range []struct {
		name               string
		ca                 *CA
		takesOld, takesNew bool
		established        string
	}{
		{"before", old, true, false, old.Pin()},
		{"with a successor", both, true, true, old.Pin()},
		{"switched", both.Switched(), true, true, old.Pin()},
		{"settled", both.Switched().Settled(), false, true, both.Switched().Pin()},
	} {
		if err := live.Adopt(step.ca); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		_, errOld := verifier.Verify([]*x509.Certificate{oldCert})
		_, errNew := verifier.Verify([]*x509.Certificate{newCert})
		if (errOld == nil) != step.takesOld || (errNew == nil) != step.takesNew {
			t.Errorf("%s: the old certificate gives %v, and the new one %v", step.name, errOld, errNew)
		}
		if got := live.Established(); got.Pin() != step.established || len(got.Accepted()) != 1 || !live.Knows(old.Pin()) {
			t.Errorf("%s: the established CA is %s", step.name, got.EncodePublic())
		}
	}
	if err := live.Adopt(old); err == nil {
		t.Error("it went back to the old CA")
	}
	if _, err := NewVerifier(old, nil).Verify(shownBy(t, live, ServerName)); !errors.Is(err, ErrReplaced) {
		t.Errorf("a machine that was away gets: %v", err)
	}
	shown := tls.ConnectionState{PeerCertificates: shownBy(t, live, "")}
	if err := PinnedConfig(old.Pin(), nil).VerifyConnection(shown); !errors.Is(err, ErrPin) {
		t.Errorf("an old token gets: %v", err)
	}
}

func TestClientsWithAnOldCAFileReachTheServers(t *testing.T) {
	for name, first := range map[string]*CA{"cross certificates": testCA(t), "bridge": strictCA(t)} {
		t.Run(name, func(t *testing.T) {
			ca, podFiles := first, [][]byte{first.PodBundlePEM()}
			for range 3 {
				ca = successor(t, ca).Switched().Settled()
				podFiles = append(podFiles, ca.PodBundlePEM())
				for i, file := range podFiles {
					if err := verifyAsClient(shownBy(t, ca, ""), file); err != nil {
						t.Errorf("a pod from after replacement %d: %v", i, err)
					}
				}
				if err := verifyAsClient(shownBy(t, ca, ServerName), ca.BundlePEM()); err != nil {
					t.Errorf("a kubeconfig: %v", err)
				}
				if err := PinnedConfig(ca.Pin(), nil).VerifyConnection(tls.ConnectionState{PeerCertificates: shownBy(t, ca, "")}); err != nil {
					t.Errorf("a member: %v", err)
				}
				if err := first.RecognizingConfig().VerifyConnection(tls.ConnectionState{PeerCertificates: shownBy(t, ca, ServerName)}); err != nil {
					t.Errorf("a restore does not recognize the cluster: %v", err)
				}
			}
			if ca.HasBridge() != (name == "bridge") {
				t.Errorf("HasBridge() = %v", ca.HasBridge())
			}
			if _, err := NewVerifier(first, nil).Verify(shownBy(t, ca, "")); !errors.Is(err, ErrReplaced) {
				t.Errorf("a machine that was away gets: %v", err)
			}
			stolen := shownBy(t, first, "")
			if verifyAsClient(stolen, ca.BundlePEM()) == nil || verifyAsClient(stolen, ca.WithoutBridge().PodBundlePEM()) == nil {
				t.Error("a new CA file accepts the old key")
			}
			if _, err := NewVerifier(ca, nil).Verify(append(stolen[:1], shownBy(t, ca, ServerName)...)); !errors.Is(err, ErrForeign) {
				t.Errorf("an old certificate before another server's chain: %v", err)
			}
			for _, file := range podFiles[1:] {
				if err := verifyAsClient(shownBy(t, ca.WithoutBridge(), ""), file); err != nil {
					t.Errorf("after the bridge: %v", err)
				}
			}
		})
	}
}

func TestWhoGetsWhichChain(t *testing.T) {
	old := strictCA(t)
	ca := successor(t, old).Switched().Settled()
	program, member := helloOf(t, "", tls.VersionTLS12), helloOf(t, "", tls.VersionTLS13)
	java := &tls.ClientHelloInfo{SupportedVersions: []uint16{tls.VersionTLS13}, Extensions: []uint16{5, 10, 13, 43, 45, 50, 51}}
	for name, c := range map[string]struct {
		hello                     *tls.ClientHelloInfo
		isInside, bridged, rooted bool
	}{
		"Go in a pod":            {hello: program, isInside: true, bridged: true},
		"Go outside":             {hello: program},
		"a kubeconfig on a node": {hello: helloOf(t, ServerName, tls.VersionTLS12), isInside: true},
		"Java through a VIP":     {hello: java, isInside: true},
		"GnuTLS in a pod":        {hello: &tls.ClientHelloInfo{Extensions: []uint16{5, 10, 28}}, isInside: true, bridged: true},
		"a joiner":               {hello: member, rooted: true},
		"an agent":               {hello: member, isInside: true, bridged: true, rooted: true},
	} {
		chain := shownTo(t, ca, c.hello, c.isInside)
		bridged, rooted := old.Signed(chain[0]), chain[len(chain)-1].Equal(ca.Certificate())
		if bridged != c.bridged || rooted != c.rooted || !IsFromReplacedCA(chain) {
			t.Errorf("%s: bridge %v, root %v", name, bridged, rooted)
		}
	}
	if chain := shownTo(t, old, program, true); len(chain) != 2 || IsFromReplacedCA(chain) {
		t.Errorf("before a replacement, the chain has %d certificates", len(chain))
	}
}

func TestDescentNeedsTheEarlierKey(t *testing.T) {
	line := []*CA{strictCA(t)}
	for range 3 {
		line = append(line, successor(t, line[len(line)-1]).Switched().Settled())
	}
	for i, ca := range line {
		for j, other := range line {
			if got := ca.DescendsFrom(other); got != (i >= j) {
				t.Errorf("generation %d descends from %d: %v", i, j, got)
			}
		}
	}
	stranger := successor(t, strictCA(t)).Switched().issuer()
	if caOf("c1", trust{current: newAuthority(stranger.cert, stranger.key, line[1].issuer().cross)}).DescendsFrom(line[0]) {
		t.Error("another key passes with the cross certificate of a successor")
	}
}

func TestReplacedCAIsStored(t *testing.T) {
	dir, plain := t.TempDir(), strictCA(t)
	both := successor(t, plain)
	renewed, err := both.Switched().Renewed(now.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for _, ca := range []*CA{plain, both, renewed, renewed.Settled(), plain} {
		if err := SaveCA(dir, ca); err != nil {
			t.Fatal(err)
		}
		if loaded, err := LoadCA(dir); err != nil || !bytes.Equal(loaded.Encode(), ca.Encode()) {
			t.Fatalf("it has changed: %v", err)
		}
	}
	public, err := DecodeCA(both.Switched().EncodePublic())
	if err != nil || bytes.Contains(public.Encode(), []byte("PRIVATE")) {
		t.Fatalf("the public form has a key, or: %v", err)
	}
	if !bytes.Equal(public.WithKeysOf(renewed).Encode(), renewed.Encode()) {
		t.Error("the public form does not get the keys and the renewed certificate")
	}
}

func FuzzDecodeCA(f *testing.F) {
	ca, err := NewCA(now)
	if err == nil {
		ca, err = ca.WithSuccessor(now)
	}
	if err != nil {
		f.Fatal(err)
	}
	f.Add(ca.Encode())
	f.Add(bytes.Replace(ca.Encode(), []byte(`"next"`), []byte(`"previous"`), 1))
	f.Add(trustText{Version: 1}.encode())
	f.Fuzz(func(t *testing.T, text []byte) {
		if ca, err := DecodeCA(text); err == nil && !bytes.Equal(ca.Encode(), text) {
			t.Errorf("it has read %s as %s", text, ca.Encode())
		}
	})
}
