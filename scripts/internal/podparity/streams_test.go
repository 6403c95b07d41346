package podparity

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const streamsFile = "testdata/streams.json"

// streamsPod writes a log, and greets on port 80.
const streamsPod = `
kind: Pod
metadata: {name: streams}
spec:
  volumes: [{name: tools, hostPath: {path: ` + hostRoot + `streams}}]
  containers:
  - name: main
    image: plain:1
    imagePullPolicy: Never
    command: [/tools/busybox, sh, -c, "echo logged; exec /tools/busybox nc -ll -p 80 -e /tools/busybox echo hello"]
    volumeMounts: [{name: tools, mountPath: /tools}]
    readinessProbe: {exec: {command: [/tools/busybox, nc, 127.0.0.1, "80"]}, periodSeconds: 1}
`

// streamPaths are below the pod.
var streamPaths = map[string]string{
	"log":         "log",
	"exec":        "exec?stdout=1&stderr=1&command=/tools/busybox&command=sh&command=-c&command=echo+out%3Bexit+3",
	"portforward": "portforward?ports=80",
}

// socketOffers are the lists of subprotocols that each path is offered over a WebSocket.
var socketOffers = []string{
	"", "unknown", "binary.k8s.io", "base64.binary.k8s.io",
	"channel.k8s.io", "v2.channel.k8s.io", "v3.channel.k8s.io", "v4.channel.k8s.io", "v5.channel.k8s.io",
	"base64.channel.k8s.io", "v4.base64.channel.k8s.io",
	"base64.binary.k8s.io,v4.channel.k8s.io,v3.channel.k8s.io,v2.channel.k8s.io,channel.k8s.io", // Headlamp's terminal
}

// spdyOffers are offered over SPDY. Only the handshake is compared.
var spdyOffers = []string{"channel.k8s.io", "v2.channel.k8s.io", "v3.channel.k8s.io", "v4.channel.k8s.io", "v5.channel.k8s.io,v4.channel.k8s.io", "portforward.k8s.io", "unknown"}

// TestStreams compares the subprotocols of logs, exec and port-forward. With -record, it records those of Kubernetes.
func TestStreams(t *testing.T) {
	testenv.Root(t)
	testenv.Long(t)
	busybox := must(os.ReadFile(testenv.Fetched(t, "machine/bin/busybox")))
	cases := casesOf(recordedSeed, 0, 0)[:1] // for its image
	if *record {
		got := startKubernetes(t, cases).observeStreams(t, busybox)
		check(t, os.WriteFile(streamsFile, append(must(json.MarshalIndent(got, "", " ")), '\n'), 0o644))
		return
	}
	var want map[string]string
	check(t, json.Unmarshal(must(os.ReadFile(streamsFile)), &want))
	got, used := startShepherd(t, cases).observeStreams(t, busybox), make([]bool, len(StreamDifferences))
	for _, name := range slices.Sorted(maps.Keys(got)) {
		both := name + ": " + want[name] + " | " + got[name]
		i := slices.IndexFunc(StreamDifferences, func(d StreamDifference) bool { return regexp.MustCompile(d.Cases).MatchString(both) })
		switch {
		case want[name] == got[name]:
		case i >= 0:
			used[i] = true
		default:
			t.Errorf("Kubernetes and Shepherd differ in %s", both)
		}
	}
	if i := slices.Index(used, false); i >= 0 {
		t.Errorf("no case shows this difference any more: %s", StreamDifferences[i].What)
	}
}

func (c *cluster) observeStreams(t *testing.T, busybox []byte) map[string]string {
	ctx, tools := t.Context(), c.outer(hostRoot+"streams")
	check(t, os.MkdirAll(tools, 0o755), os.WriteFile(tools+"/busybox", busybox, 0o755), c.send(ctx, "POST", namespace, parse[object](streamsPod)))
	check(t, c.host.Await(ctx, "a ready pod", func() error {
		pod, err := c.client.CoreV1().Pods(namespace).Get(ctx, "streams", metav1.GetOptions{})
		if err == nil && !slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.Ready }) {
			err = fmt.Errorf("its status is %v", pod.Status.ContainerStatuses)
		}
		return err
	}))
	results := map[string]string{}
	for name, path := range streamPaths {
		target := c.config.Host + "/api/v1/namespaces/" + namespace + "/pods/streams/" + path
		for _, offer := range socketOffers {
			results[name+" socket "+offer] = must(c.readSocket(ctx, target, offer, name != "log"))
		}
		for _, offer := range spdyOffers {
			if name != "log" {
				results[name+" SPDY "+offer] = must(c.openSPDY(ctx, target, offer))
			}
		}
	}
	return results
}

func (c *cluster) authorization() http.Header {
	if c.config.BearerToken == "" {
		return http.Header{}
	}
	return http.Header{"Authorization": {"Bearer " + c.config.BearerToken}}
}

// readSocket describes all that a WebSocket receives. Bytes are joined by channel, because their division into messages varies.
func (c *cluster) readSocket(ctx context.Context, target, offer string, hasChannels bool) (string, error) {
	dialer := websocket.Dialer{NetDialContext: c.host.Dial, TLSClientConfig: must(rest.TLSConfigFor(c.config))}
	dialer.Subprotocols = strings.FieldsFunc(offer, func(r rune) bool { return r == ',' })
	conn, resp, err := dialer.DialContext(ctx, "wss"+strings.TrimPrefix(target, "https"), c.authorization())
	if errors.Is(err, websocket.ErrBadHandshake) {
		return fmt.Sprint(resp.StatusCode), nil
	} else if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		return "", err
	}
	channels, form := map[byte]string{}, ""
	for {
		kind, data, err := conn.ReadMessage()
		if _, closed := errors.AsType[*websocket.CloseError](err); closed {
			return fmt.Sprintf("101 protocol=%s %s%s", conn.Subprotocol(), form, describeChannels(channels)), nil
		} else if err != nil {
			return "", fmt.Errorf("%s with %q: %w", target, offer, err)
		}
		var channel byte
		if hasChannels && len(data) > 0 {
			channel, data = data[0]%'0', data[1:] // a byte, or its digit
		}
		if form = "binary"; kind == websocket.TextMessage {
			form = "base64"
			if data, err = base64.StdEncoding.DecodeString(string(data)); err != nil {
				return "", err
			}
		}
		if _, begun := channels[channel]; !begun && len(data) == 0 {
			channels[channel] = "(empty)"
		}
		channels[channel] += string(data)
	}
}

// describeChannels leaves out the words of an error.
func describeChannels(channels map[byte]string) (text string) {
	for _, id := range slices.Sorted(maps.Keys(channels)) {
		data := channels[id]
		var status metav1.Status
		if json.Unmarshal([]byte(data), &status) == nil {
			data = fmt.Sprint(status.Reason, " ", compact(status.Details))
		} else if strings.Contains(data, "exit code") {
			data = "an error as text"
		}
		text += fmt.Sprintf(" %d=%q", id, data)
	}
	return text
}

func (c *cluster) openSPDY(ctx context.Context, target, offer string) (string, error) {
	req := must(http.NewRequestWithContext(ctx, http.MethodPost, target, nil))
	req.Header = c.authorization()
	req.Header["Connection"], req.Header["Upgrade"], req.Header["X-Stream-Protocol-Version"] = []string{"Upgrade"}, []string{"SPDY/3.1"}, strings.Split(offer, ",")
	resp, err := (&http.Transport{DialContext: c.host.Dial, TLSClientConfig: must(rest.TLSConfigFor(c.config)), DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("X-Stream-Protocol-Version"))), nil
}
