package probe

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
)

const (
	// healthCheck is the method of gRPC's standard health service. Its request
	// holds the name of a service, its answer a status, each in field 1.
	healthCheck = "/grpc.health.v1.Health/Check"
	serving     = 1
	// maxGRPCAnswer bounds an answer, in bytes: a status takes seven.
	maxGRPCAnswer = 1 << 10
	// grpcHeader is how many bytes stand before a message: whether it is
	// compressed, and its length.
	grpcHeader = 5
)

// checkGRPC asks the container's own health service how a service is. One call
// with two small messages does not need a library.
func checkGRPC(ctx context.Context, a *corev1.GRPCAction, t Target) error {
	scheme := "http"
	if a.Mode != nil && *a.Mode == corev1.GRPCProbeModeTLS {
		scheme = "https"
	}
	service := ""
	if a.Service != nil {
		service = *a.Service
	}
	message := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), service)
	frame := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))
	url := scheme + "://" + net.JoinHostPort(t.IP, strconv.Itoa(int(a.Port))) + healthCheck
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(append(frame, message...)))
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", userAgent)
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("TE", "trailers")
	resp, err := overHTTP2.RoundTrip(req) // not a client, which would follow redirects
	if err != nil {
		return fmt.Errorf("gRPC health check: %w", err)
	}
	defer resp.Body.Close()
	if kind := resp.Header.Get("Content-Type"); resp.StatusCode != http.StatusOK || !strings.HasPrefix(kind, "application/grpc") {
		return fmt.Errorf("gRPC health check: the port responds with HTTP status %d and content type %.100q, not with gRPC", resp.StatusCode, kind)
	}
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxGRPCAnswer+1))
	if err != nil {
		return fmt.Errorf("gRPC health check: %w", err)
	}
	if len(answer) > maxGRPCAnswer {
		return errors.New("gRPC health check: the response is too long")
	}
	if err := grpcStatus(resp); err != nil {
		return err
	}
	status, err := healthStatus(answer)
	if err == nil && status != serving {
		err = fmt.Errorf("gRPC health check: service %q is not serving (status %d)", service, status)
	}
	return err
}

// grpcStatus is how the call went. It stands in the trailers, or in the headers
// of an answer without a message.
func grpcStatus(resp *http.Response) error {
	from := resp.Trailer
	if from.Get("Grpc-Status") == "" {
		from = resp.Header
	}
	switch code := from.Get("Grpc-Status"); code {
	case "0":
		return nil
	case "5":
		return errors.New("gRPC health check: the container does not know the service that the probe names")
	case "12":
		return errors.New("gRPC health check: the container does not serve grpc.health.v1.Health")
	default:
		return fmt.Errorf("gRPC health check: status %.10q: %.200s", code, from.Get("Grpc-Message"))
	}
}

// healthStatus reads the one message of an answer.
func healthStatus(answer []byte) (uint64, error) {
	malformed := errors.New("gRPC health check: the response is malformed")
	if len(answer) < grpcHeader || answer[0] != 0 || int(binary.BigEndian.Uint32(answer[1:])) != len(answer)-grpcHeader {
		return 0, malformed
	}
	status := uint64(0) // a message without the field means unknown
	for rest := answer[grpcHeader:]; len(rest) > 0; {
		number, kind, n := protowire.ConsumeTag(rest)
		if n < 0 {
			return 0, malformed
		}
		rest = rest[n:]
		if number == 1 && kind == protowire.VarintType {
			if status, n = protowire.ConsumeVarint(rest); n < 0 {
				return 0, malformed
			}
		} else if n = protowire.ConsumeFieldValue(number, kind, rest); n < 0 {
			return 0, malformed
		}
		rest = rest[n:]
	}
	return status, nil
}
