package apiclient

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

// Call sends a request on one of Shepherd's own paths and decodes the answer.
func (c *Client) Call(ctx context.Context, method, path string, in, out any) error {
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return err
	}
	return CallServer(ctx, config, method, path, in, out)
}

// CallServer is Call with a configuration of the caller's.
func CallServer(ctx context.Context, config *rest.Config, method, path string, in, out any) error {
	client, url, err := locate(config, path)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return naming(method, path, rpc.CallInto(ctx, client.Do, rpc.Request{Method: method, URL: url, Body: in}, out))
}

// Stream sends a GET on one of Shepherd's own paths and reads the answer.
func (c *Client) Stream(ctx context.Context, path string, read func(io.Reader) error) error {
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		return err
	}
	return StreamFrom(ctx, config, path, read)
}

// StreamFrom is Stream for one configuration. The path may have a query.
func StreamFrom(ctx context.Context, config *rest.Config, path string, read func(io.Reader) error) error {
	client, url, err := locate(config, path)
	if err != nil {
		return err
	}
	body, err := rpc.Open(ctx, client.Do, rpc.Request{URL: url})
	if err != nil {
		return naming(http.MethodGet, path, err)
	}
	defer body.Close()
	return read(body)
}

// locate returns the client and the URL for a path, which may have a query.
func locate(config *rest.Config, path string) (_ *http.Client, url string, _ error) {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, "", err
	}
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, "", err
	}
	path, query, _ := strings.Cut(path, "?")
	target := base.JoinPath(path)
	target.RawQuery = query
	return client, target.String(), nil
}
