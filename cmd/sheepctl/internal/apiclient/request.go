package apiclient

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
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
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return err
	}
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, base.JoinPath(path).String(), &body)
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return answerError(method, path, resp)
	}
	answer, err := io.ReadAll(io.LimitReader(resp.Body, wire.MaxSmall))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return fmt.Errorf("%s %s: unexpected response: %w", method, path, err)
	}
	return nil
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
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return err
	}
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return err
	}
	path, query, _ := strings.Cut(path, "?")
	target := base.JoinPath(path)
	target.RawQuery = query
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return answerError(req.Method, path, resp)
	}
	return read(resp.Body)
}
