package parity

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/gorilla/websocket"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"
)

// exchange is a line of testdata/transport.txt, without its macros.
type exchange struct {
	method, path, body string
	header             http.Header
}

func parseExchange(line, token string) exchange {
	parts := strings.Split(line, " | ")
	x := exchange{header: http.Header{"Authorization": {"Bearer " + token}}}
	x.method, x.path, _ = strings.Cut(parts[0], " ")
	for _, part := range parts[1:] {
		name, value, _ := strings.Cut(part, ":")
		switch value = strings.TrimSpace(value); {
		case name == "body":
			x.body = value
		case value == "":
			x.header.Del(name)
		default:
			x.header.Set(name, value)
		}
	}
	return x
}

// run sends the request over HTTP/1.1 as it is written, and describes the response.
func (x exchange) run(s *server) (string, error) {
	if x.method == "WS" {
		return x.runSocket(s)
	}
	req, err := http.NewRequest(x.method, s.url+x.path, strings.NewReader(x.body))
	if err != nil {
		return "", err
	}
	if req.Header = x.header; x.header.Get("Transfer-Encoding") != "" {
		req.ContentLength = -1
	}
	resp, err := (&http.Transport{TLSClientConfig: s.tls, DisableCompression: true, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return "", err
	}
	return describeResponse(resp)
}

func (x exchange) runSocket(s *server) (string, error) {
	dialer := websocket.Dialer{TLSClientConfig: s.tls, EnableCompression: x.header.Get("Sec-WebSocket-Extensions") != ""}
	x.header.Del("Sec-WebSocket-Extensions")
	ws, resp, err := dialer.Dial("ws"+strings.TrimPrefix(s.url, "http")+x.path, x.header)
	if errors.Is(err, websocket.ErrBadHandshake) {
		return describeResponse(resp)
	} else if err != nil {
		return "", err
	}
	defer ws.Close()
	words := describeHeader(resp)
	for {
		kind, message, err := ws.ReadMessage()
		if end, ok := errors.AsType[*websocket.CloseError](err); ok {
			return strings.Join(append(words, fmt.Sprint("close=", end.Code)), " "), nil
		} else if err != nil {
			return "", err
		}
		if kind == websocket.TextMessage {
			words = append(words, "text:"+describeJSON(message))
		} else {
			words = append(words, "binary:"+describeProtobufEvent(message))
		}
	}
}

// comparedHeaders are those that change what a client does.
var comparedHeaders = []string{"Content-Type", "Content-Encoding", "Location", "Sec-WebSocket-Protocol", "Sec-WebSocket-Extensions", "Access-Control-Allow-Origin"}

func describeHeader(resp *http.Response) []string {
	words := []string{fmt.Sprint(resp.StatusCode)}
	for _, name := range comparedHeaders {
		unused := name == "Content-Type" && resp.StatusCode == http.StatusSwitchingProtocols
		if value := resp.Header.Get(name); value != "" && !unused {
			words = append(words, name+"="+strings.ReplaceAll(value, " ", ""))
		}
	}
	if resp.Header.Get("Retry-After") != "" {
		words = append(words, "Retry-After")
	}
	if resp.Header.Get("Warning") != "" && resp.StatusCode < http.StatusBadRequest {
		words = append(words, "Warning")
	}
	return words
}

func describeResponse(resp *http.Response) (_ string, err error) {
	defer resp.Body.Close()
	var body io.Reader = resp.Body
	if resp.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return "", err
		}
	}
	data, err := io.ReadAll(body)
	if err != nil {
		return "", err
	}
	return strings.Join(append(describeHeader(resp), describeBody(resp.Header.Get("Content-Type"), data)...), " "), nil
}

func describeBody(contentType string, data []byte) (words []string) {
	switch {
	case len(data) == 0:
		return nil
	case strings.HasSuffix(contentType, "protobuf;stream=watch"):
		for len(data) >= 4 {
			end := min(4+int(binary.BigEndian.Uint32(data)), len(data))
			words, data = append(words, describeProtobufEvent(data[4:end])), data[end:]
		}
		return words
	case contentType == runtime.ContentTypeProtobuf:
		return []string{protobufKind(data)}
	case contentType == runtime.ContentTypeYAML:
		return []string{describeJSON(must(yaml.YAMLToJSON(data)))}
	case !strings.HasPrefix(contentType, runtime.ContentTypeJSON):
		return nil
	case bytes.HasPrefix(data, []byte("{\n  \"")):
		return []string{describeJSON(data), "indented"}
	}
	for line := range bytes.Lines(data) {
		words = append(words, describeJSON(line))
	}
	return words
}

// describeJSON gives the kind of an object, with its name, reason or length; or an event's type and object.
func describeJSON(data []byte) string {
	var v struct {
		Type, Kind, Reason string
		Object             json.RawMessage
		Metadata           struct{ Name string }
		Items, Rows        []json.RawMessage
	}
	if err := json.Unmarshal(data, &v); err != nil {
		return "malformed"
	}
	switch {
	case v.Object != nil:
		return v.Type + ":" + describeJSON(v.Object)
	case v.Kind == "APIGroupDiscoveryList": // the kinds are compared elsewhere
		return v.Kind
	case v.Items != nil || v.Rows != nil:
		return fmt.Sprintf("%s(%d)", v.Kind, len(v.Items)+len(v.Rows))
	}
	return v.Kind + "(" + v.Metadata.Name + v.Reason + ")"
}

func describeProtobufEvent(data []byte) string {
	var event metav1.WatchEvent
	if err := event.Unmarshal(data); err != nil {
		return "malformed"
	}
	return event.Type + ":" + protobufKind(event.Object.Raw)
}

func protobufKind(data []byte) string {
	var envelope runtime.Unknown
	if rest, ok := bytes.CutPrefix(data, []byte("k8s\x00")); !ok || envelope.Unmarshal(rest) != nil {
		return "malformed"
	}
	return envelope.Kind
}
