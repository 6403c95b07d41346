package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/notification"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
)

// maxRequest limits the JSON of a request, which may hold CA certificates.
const maxRequest = 256 << 10

var postPaths = []string{notification.PathAdd, notification.PathTest, notification.PathRemove, notification.PathSilence, notification.PathDrill}

// Register adds the routes on the API port.
func (s *Service) Register(mux routes.Mux) {
	mux.Handle("GET "+notification.Path, s.forward)
	for _, path := range postPaths {
		mux.Handle("POST "+path, s.forward)
	}
}

func (s *Service) forward(w http.ResponseWriter, r *http.Request) error {
	body, err := rpc.ReadBody(w, r, maxRequest)
	if err != nil {
		return err
	}
	res, err := s.cfg.Node.Forward(r.Context(), &wire.Request{Method: http.MethodPost, Path: r.URL.Path, Body: body})
	switch {
	case err != nil:
		return fmt.Errorf("the cluster is unavailable: %w", err)
	case !slices.Contains([]int{http.StatusOK, http.StatusUnprocessableEntity, http.StatusServiceUnavailable}, res.Status):
		return rpc.Errorf(http.StatusConflict, "the leader responded with status %d", res.Status)
	}
	rpc.Relay(w, res)
	return nil
}

// Handles reports whether a forwarded request is for HandleForwarded.
func Handles(req *wire.Request) bool {
	return req.Path == notification.Path || slices.Contains(postPaths, req.Path)
}

// HandleForwarded is the leader's half of a request.
func (s *Service) HandleForwarded(ctx context.Context, forwarded *wire.Request) *wire.Response {
	term, leading := s.cfg.Node.Leadership()
	if !leading {
		return &wire.Response{NotLeader: true}
	}
	req := request{Service: s, term: term, nonce: fmt.Sprintf("%x", forwarded.Nonce)}
	if forwarded.Path != notification.Path {
		decoder := json.NewDecoder(bytes.NewReader(forwarded.Body))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&req.Request); err != nil {
			return wire.Refusal(http.StatusUnprocessableEntity, "the request is malformed, or from a newer release")
		}
	}
	status, err := req.carryOut(ctx, forwarded.Path)
	switch {
	case errors.Is(err, errNotStored):
		return &wire.Response{NotLeader: true} // the sender asks again
	case err != nil:
		return wire.Refusal(http.StatusUnprocessableEntity, err.Error())
	}
	body, err := json.Marshal(status)
	if err != nil {
		return wire.Refusal(http.StatusServiceUnavailable, err.Error())
	}
	return &wire.Response{Status: http.StatusOK, Body: body}
}
