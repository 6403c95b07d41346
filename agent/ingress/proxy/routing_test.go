package proxy

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/pires/go-proxyproto"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func fixed(body string, m routetable.Match) routetable.Rule {
	return routetable.Rule{Match: m, Response: &routetable.Response{Status: 200, Body: body}}
}

func TestHostsAndMatches(t *testing.T) {
	f := newFixture(t)
	always := func(body string) []routetable.Rule { return []routetable.Rule{fixed(body, routetable.Match{})} }
	f.table.Challenges = []routetable.Challenge{{Host: "a.one.test", Token: "token", Response: "proof"}}
	f.table.Listeners[0].Hosts = []*routetable.Host{
		{Rules: always("any")}, {Name: "*.one.test", SingleLabel: true, Rules: always("one")}, {Name: "*.many.test", Rules: always("many")},
		{Name: "*.b.many.test", Rules: always("longer")}, {Name: "open.many.test", Fallthrough: true},
		{Name: "shop.test", Rules: []routetable.Rule{
			fixed("exact", routetable.Match{Path: "/e", PathType: routetable.PathExact}), fixed("prefix", routetable.Match{Path: "/p/"}),
			fixed("regexp", routetable.Match{Path: `/r\d|/s`, PathType: routetable.PathRegexp}), fixed("method", routetable.Match{Method: "PUT"}),
			fixed("header", routetable.Match{Headers: []routetable.ValueMatch{{Name: "version", Value: "2"}}}),
			fixed("query", routetable.Match{Query: []routetable.ValueMatch{{Name: "q", Value: "a+", Regexp: true}}}),
			fixed("invalid", routetable.Match{Path: "/bad", Query: []routetable.ValueMatch{{Name: "q", Value: "(", Regexp: true}}}),
		}},
	}
	if warnings := f.apply(); len(warnings) != 1 {
		t.Errorf("warnings: %q", warnings)
	}
	for request, response := range map[string]string{
		"other.test/": "200 any", "a.one.test/": "200 one", "a.b.one.test/": "200 any", "one.test/": "200 any",
		"x.y.many.test/": "200 many", "a.b.many.test/": "200 longer", "open.many.test/": "200 many",
		"SHOP.test.:80/e": "200 exact", "shop.test/e/": "404", "shop.test/p": "200 prefix", "shop.test/p/x": "200 prefix", "shop.test/px": "404",
		"shop.test/p/../e": "200 exact", "shop.test/p/..%2fe": "400", "shop.test/r1": "200 regexp", "shop.test/r12": "404",
		"shop.test/?q=aa": "200 query", "shop.test/?q=ab": "404", "shop.test/bad": "500",
		"a.one.test" + challengePath + "token": "200 proof", "b.one.test" + challengePath + "token": "200 one",
	} {
		host, path, _ := strings.Cut(request, "/")
		if got := f.send("GET", "/"+path, nil, "Host", host); !strings.HasPrefix(got, response) {
			t.Errorf("%s: got %q, want %q", request, got, response)
		}
	}
	want(t, f.send("PUT", "/", nil, "Host", "shop.test"), "200 method")
	want(t, f.send("GET", "/", nil, "Host", "shop.test", "Version", "2"), "200 header")

	if _, err := f.server.apply(&routetable.Table{Version: routetable.Version + 1}, nil); err == nil || !strings.Contains(err.Error(), "this proxy knows only") {
		t.Errorf("a table of a later version was accepted: error %v", err)
	}
	want(t, f.send("GET", "/", nil), "200 any")
}

func TestFiltersAndWeights(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Secret", "yes")
		fmt.Fprint(w, r.Host, r.RequestURI, " ", r.Header["A"], r.Header["B"], r.Header["C"], r.Header["Proxy"], r.Header["Upgrade"])
	}))
	rule := toWeb
	rule.Match.Path, rule.Rewrite = "/old", &routetable.Rewrite{Host: "inner", Path: &routetable.PathRewrite{Value: "/new", Prefix: true}}
	rule.RequestHeaders = routetable.HeaderChanges{Set: []routetable.Header{{Name: "a", Value: "set"}}, Add: []routetable.Header{{Name: "b", Value: "added"}}, Remove: []string{"c"}}
	rule.ResponseHeaders.Remove = []string{"secret"}
	f.setRules(rule)
	response, err := f.do("GET", "/old/a%2Fb?x=1;y", nil, "A", "1", "B", "1", "C", "1", "Proxy", "1", "Connection", "upgrade", "Upgrade", "h2c")
	want(t, summary(response, err), "200 inner/new/a%2Fb?x=1;y [set] [1 added] [] [] []")
	if response.Header["Secret"] != nil {
		t.Error("the response header was not removed")
	}

	f.table.Backends.Set("empty", routetable.Backend{})
	f.setRules(routetable.Rule{Targets: []routetable.Target{{Backend: "web", Weight: 3}, {Backend: "missing", Weight: 1}, {Backend: "empty"}}})
	statuses := map[string]int{}
	for range 400 {
		statuses[f.send("GET", "/", nil)[:3]]++
	}
	if statuses["200"]+statuses["500"] != 400 || statuses["500"] < 40 || statuses["500"] > 160 { // 7 standard deviations
		t.Errorf("statuses of weights 3:1:0: %v", statuses)
	}
	f.setRules(routetable.Rule{Targets: []routetable.Target{{Backend: "empty", Weight: 1}}})
	want(t, f.send("GET", "/", nil), "503")
}

func TestRedirects(t *testing.T) {
	f := newFixture(t, serve(t, says("web")))
	for location, to := range map[string]routetable.Redirect{
		"308 https://shop.test/a?b=c":                                        {Scheme: "https", Status: 308},
		"302 https://shop.test:80/a?b":                                       {Scheme: "https", Port: 80},
		"302 http://shop.test/z?b=c":                                         {Port: 80, Path: &routetable.PathRewrite{Value: "/z"}},
		fmt.Sprintf("302 http://other.test:%d/a", f.table.Listeners[0].Port): {Host: "other.test"},
	} {
		f.setRules(routetable.Rule{Redirect: &to})
		response := must(f.do("GET", "/a?b=c", nil, "Host", "shop.test:8080"))
		want(t, summary(response, nil)+response.Header.Get("Location"), location)
	}
	f.setRules(routetable.Rule{Redirect: &routetable.Redirect{Scheme: "https"}, Targets: toWeb.Targets})
	want(t, f.send("GET", "/", nil, "X-Forwarded-Proto", "https"), "302")
	f.table.TrustedProxies = loopback
	f.apply()
	want(t, f.send("GET", "/", nil, "X-Forwarded-Proto", "https"), "200 web")
	want(t, f.send("GET", "/", nil, "X-Forwarded-Proto", "http"), "302")
}

var loopback = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}

func TestClientAddress(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		h := r.Header
		fmt.Fprint(w, h["X-Real-Ip"], h["X-Forwarded-For"], h["X-Forwarded-Proto"], h["X-Forwarded-Host"], h["Forwarded"], h["X_forwarded_for"])
	}))
	claims := []string{"Host", "shop.test", "X-Forwarded-For", "192.0.2.1, 192.0.2.2", "X-Real-IP", "192.0.2.3", "X-Forwarded-Proto", "https",
		"X-Forwarded-Host", "outer", "Forwarded", "for=x", "X_Forwarded_For", "192.0.2.4"}
	want(t, f.send("GET", "/", nil, claims...), "200 [127.0.0.1] [127.0.0.1] [http] [shop.test] [] []")
	f.table.TrustedProxies = loopback
	f.apply()
	want(t, f.send("GET", "/", nil, claims...), "200 [192.0.2.2] [192.0.2.1, 192.0.2.2, 127.0.0.1] [https] [outer] [for=x] []")

	withHeader := func(version byte) string {
		header := proxyproto.HeaderProxyFromAddrs(version, tcpAddr("192.0.2.9:1000"), tcpAddr("192.0.2.10:80"))
		return summary(http.ReadResponse(bufio.NewReader(f.dial(string(must(header.Format()))+get)), nil))
	}
	want(t, withHeader(1), "400")
	f.table.ProxyProtocolFrom = loopback
	f.apply()
	want(t, withHeader(1), "200 [192.0.2.9] [192.0.2.9]")
	want(t, withHeader(2), "200 [192.0.2.9] [192.0.2.9]")
	want(t, summary(http.ReadResponse(bufio.NewReader(f.dial(get)), nil)), "200 [127.0.0.1]")
}

const get = "GET / HTTP/1.1\r\nHost: shop.test\r\n\r\n"

func TestTLS(t *testing.T) {
	f := newFixture(t, serve(t, says("web")))
	f.table.Listeners[0].TLS = true
	f.table.Listeners[0].Hosts = []*routetable.Host{
		{Name: "*.test", Certificates: []string{"c"}},
		{Name: "shop.test", Rules: []routetable.Rule{toWeb}},
	}
	fetch := func(name string) string {
		transport := &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{ServerName: name, InsecureSkipVerify: true}}
		defer transport.CloseIdleConnections()
		r := must(http.NewRequest("GET", "https://"+f.address, nil))
		r.Host = name
		response, err := transport.RoundTrip(r)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprint(response.TLS.PeerCertificates[0].DNSNames, " ", response.Proto, " ", summary(response, nil))
	}
	for _, step := range []struct {
		certificate routetable.Certificate
		name        string
	}{{selfSigned("first"), "first"}, {routetable.Certificate{}, "first"}, {selfSigned("renewed"), "renewed"}, {routetable.Certificate{Chain: []byte("?")}, "renewed"}} {
		f.table.Certificates = cowmap.Of(map[string]routetable.Certificate{"c": step.certificate})
		f.apply()
		want(t, fetch("shop.test"), "["+step.name+"] HTTP/2.0 200 web")
	}
	want(t, fetch("shop.example"), "remote error: tls: unrecognized name")
	f.table.Listeners[0].Hosts[1].Placeholder = true
	f.apply()
	want(t, fetch("shop.test"), "[placeholder.invalid] HTTP/2.0 200 web")
}

func TestFallthroughKeepsTheRedirectToHTTPS(t *testing.T) {
	f := newFixture(t, serve(t, says("web")))
	solver := toWeb
	solver.Match.Path = challengePath + "token"
	f.table.Listeners[0].Hosts = []*routetable.Host{
		{Name: "shop.test", Fallthrough: true, RedirectFallthrough: true},
		{Rules: []routetable.Rule{solver, toWeb}},
	}
	f.table.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	f.apply()
	want(t, f.send("GET", "/", nil, "Host", "shop.test"), "308")
	want(t, f.send("GET", "/", nil, "Host", "shop.test", "X-Forwarded-Proto", "https"), "200 web")
	want(t, f.send("GET", solver.Match.Path, nil, "Host", "shop.test"), "200 web")
	want(t, f.send("GET", "/", nil, "Host", "other.test"), "200 web")
}

func TestWebSocket(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		c := must((&websocket.Upgrader{}).Upgrade(w, r, nil))
		defer c.Close()
		for kind, message, err := c.ReadMessage(); err == nil && c.WriteMessage(kind, message) == nil; {
			kind, message, err = c.ReadMessage()
		}
	}))
	c, _, err := (&websocket.Dialer{}).Dial("ws://"+f.address, nil)
	if err != nil {
		t.Fatal(err)
	}
	f.setEndpoints()
	drained := f.server.drain()
	must(0, c.WriteMessage(websocket.TextMessage, []byte("hello")))
	_, message, err := c.ReadMessage()
	want(t, fmt.Sprint(string(message), err), "hello<nil>")
	select {
	case <-drained:
		t.Error("drained with an open WebSocket")
	default:
	}
	c.Close()
	<-drained
}

// Each message of a gRPC stream passes at once, in both directions, and the trailers arrive.
func TestGRPCStream(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		for lines := bufio.NewScanner(r.Body); lines.Scan(); w.(http.Flusher).Flush() {
			fmt.Fprintln(w, r.Proto, r.Header.Get("Te"), lines.Text())
		}
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
	}))
	f.table.Limits.BodyBytes = 1
	f.apply()
	transport := f.client.Transport.(*http.Transport)
	transport.Protocols = &http.Protocols{}
	transport.Protocols.SetUnencryptedHTTP2(true)
	want(t, f.send("POST", "/", strings.NewReader("12"), "Content-Type", "application/grpc"), "413")
	body, send := io.Pipe()
	go fmt.Fprintln(send, "one")
	response := must(f.do("POST", "/service/Method", body, "Content-Type", "application/grpc+proto", "Te", "trailers"))
	received := bufio.NewReader(response.Body)
	want(t, must(received.ReadString('\n')), "HTTP/2.0 trailers one")
	fmt.Fprintln(send, "two")
	want(t, must(received.ReadString('\n')), "HTTP/2.0 trailers two")
	send.Close()
	must(io.ReadAll(received))
	want(t, response.Trailer.Get("Grpc-Status"), "0")
}

func TestResponsesAreNotHeldBack(t *testing.T) {
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/known" {
			w.Header().Set("Content-Length", "100")
		}
		fmt.Fprintln(w, "first")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	for _, path := range []string{"/known", "/unknown"} {
		response := must(f.do("GET", path, nil))
		want(t, must(bufio.NewReader(response.Body).ReadString('\n')), "first")
		response.Body.Close()
	}
}

func TestAccessLogAndCounters(t *testing.T) {
	f := newFixture(t, serve(t, says("web")))
	want(t, f.send("GET", "/a?password=b", nil, "User-Agent", `"quoted"`), "200 web")
	var text []byte
	testenv.Until(t, "a line in the log", func() bool { text, _ = os.ReadFile(f.server.log.path); return len(text) > 0 })
	var line struct {
		Client, Path, UserAgent, Route string
		Status, Bytes, Attempts        int
	}
	must(0, json.Unmarshal(text, &line))
	want(t, fmt.Sprint(line, strings.Contains(string(text), "password")), `{127.0.0.1 /a "quoted" Ingress/default/web 200 3 1} false`)
	f.apply()
	want(t, fmt.Sprint(f.server.stats().Routes[toWeb.Route].Classes), "[0 1 0 0 0]")

	full := newAccessLog(f.server.log.path)
	full.maxBytes = 1
	full.error("rotate")
	full.flush()
	want(t, string(must(os.ReadFile(full.path+".1"))), string(text))
	unwritable := newAccessLog(t.TempDir())
	unwritable.error("lost")
	unwritable.flush()
	want(t, fmt.Sprint(unwritable.dropped.Load()), "1")
}
