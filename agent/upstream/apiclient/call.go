package apiclient

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

// Timeout is the timeout of an API request other than a watch.
const Timeout = 15 * time.Second

// Call sends a request on one of Shepherd's own paths. in and out may be nil.
func Call(ctx context.Context, transport http.RoundTripper, method, path string, in, out any) error {
	if err := rpc.CallInto(ctx, transport.RoundTrip, rpc.Request{Method: method, URL: urlOf(path), Body: in}, out); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// Stream sends a GET on one of Shepherd's own paths, and calls each with every JSON value of the response as it arrives.
func Stream[T any](ctx context.Context, transport http.RoundTripper, path string, each func(T)) error {
	body, err := rpc.Open(ctx, transport.RoundTrip, rpc.Request{URL: urlOf(path)})
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	defer body.Close()
	for values := json.NewDecoder(io.LimitReader(body, wire.MaxSmall)); ; {
		var value T
		switch err := values.Decode(&value); {
		case err == io.EOF:
			return nil
		case err != nil:
			return fmt.Errorf("%s: %w", path, err)
		}
		each(value)
	}
}

func urlOf(path string) string { return "https://" + upstream.Host + path }
