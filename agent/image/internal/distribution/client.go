// Package distribution is the pull side of the OCI distribution protocol: token authentication,
// manifests by HEAD first, blobs that resume by Range, Retry-After, and limits on connections.
//
// The client of go-containerregistry does not resume, retries a 429 by its own schedule, and
// refuses token services on private addresses without an option. Here the caller's transport
// decides which addresses may be reached and how long a response may be.
package distribution

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const (
	userAgent     = "shepherd"
	manifestTypes = string(types.OCIImageIndex + ", " + types.OCIManifestSchema1 + ", " + types.DockerManifestList + ", " + types.DockerManifestSchema2)
)

// Repository is a repository at a registry or mirror.
type Repository struct {
	Base     url.URL // the API's root, such as https://quay.io/v2
	Name     string  // such as library/nginx
	Upstream string  // at a mirror: the registry that it stands for
	TryHTTP  bool    // use plain HTTP if HTTPS fails
	// Insecure allows that also for a registry that is known to have TLS.
	Insecure bool
}

// Client pulls one image with one set of credentials. After Resolve, it is safe for concurrent use.
// An unexpected status is returned as a *transport.Error.
type Client struct {
	repo      Repository
	reference string // tag or digest
	account   string // host and credentials: what a rate limit applies to
	http      http.Client
	state     *State
}

// Client returns a client for a tag or digest of repo.
func (s *State) Client(repo Repository, reference string, credentials authn.AuthConfig, rt http.RoundTripper) *Client {
	account := repo.Base.Host + " " + digestOf(fmt.Append(nil, credentials))
	rt = &connectionLimiter{inner: rt, state: s, uses: map[string]*hostUse{}}
	auth := &authorizer{inner: s.retrying(account, rt), host: repo.Base.Host, scope: "repository:" + repo.Name + ":pull", credentials: credentials, headers: map[string]string{}}
	return &Client{repo: repo, reference: reference, account: account, state: s, http: http.Client{Transport: auth}}
}

func digestOf(data []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(data)) }

// Resolve returns the digest of the image's manifest or index by HEAD, which Docker Hub does not
// count as a pull. It returns "" if only a GET can tell. cached says that the node has a version of
// the image, so that this request may be the only one.
func (c *Client) Resolve(ctx context.Context, cached bool) (string, error) {
	if err := c.state.admit(c, cached); err != nil {
		return "", err
	}
	resp, err := c.firstRequest(ctx)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return "", nil // HEAD is not supported, or a GET's body has the reason
	}
	return resp.Header.Get("Docker-Content-Digest"), transport.CheckError(resp, http.StatusOK)
}

// firstRequest sends the HEAD, and settles the scheme for later requests.
func (c *Client) firstRequest(ctx context.Context) (*http.Response, error) {
	head := func(scheme string) (*http.Response, error) {
		c.repo.Base.Scheme = scheme
		return c.send(ctx, http.MethodHead, "manifests/"+c.reference, http.Header{"Accept": {manifestTypes}})
	}
	if !c.repo.TryHTTP {
		return head(c.repo.Base.Scheme)
	}
	var tlsErr error
	if !c.state.isPlain(c.repo.Base.Host) {
		var resp *http.Response
		resp, tlsErr = head("https")
		if tlsErr == nil || isTLSRefusal(tlsErr) {
			c.state.setHasTLS(c.repo.Base.Host)
		}
		if !errors.As(tlsErr, new(unreachableError)) {
			return resp, tlsErr
		}
		if !c.repo.Insecure && c.state.hasTLS(c.repo.Base.Host) {
			return nil, fmt.Errorf("%w (the registry has TLS, so HTTP is tried only if it is in the agent's --insecure-registries)", tlsErr)
		}
	}
	resp, err := head("http")
	switch {
	case err != nil || resp.StatusCode == http.StatusBadRequest: // which is what a TLS port says to plain HTTP
		c.state.setPlain(c.repo.Base.Host, false)
		if tlsErr != nil && err == nil {
			return nil, errors.Join(tlsErr, resp.Body.Close())
		}
		if tlsErr != nil && errors.As(err, new(unreachableError)) {
			return nil, tlsErr
		}
	case tlsErr != nil:
		c.state.setPlain(c.repo.Base.Host, true)
	}
	return resp, err
}

// isTLSRefusal reports whether the peer speaks TLS, and one side has rejected the other.
func isTLSRefusal(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "remote error" || errors.As(err, new(*tls.CertificateVerificationError))
}

// Manifest returns the manifest or index of a tag or digest. expected is its digest, if known: a
// pull that is tried again gets it from the cache. The caller verifies the content.
func (c *Client) Manifest(ctx context.Context, reference, expected string) ([]byte, error) {
	scope := c.account + c.url("") // knowing a digest must not give access to another repository's content
	if data := c.state.manifest(scope + expected); data != nil {
		return data, nil
	}
	resp, err := c.get(ctx, "manifests/"+reference, http.Header{"Accept": {manifestTypes}})
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if err := transport.CheckError(resp, http.StatusOK); err != nil {
		return nil, err
	}
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read manifest: %w", err)
	}
	c.state.addManifest(scope+digestOf(data), data)
	return data, nil
}

func (c *Client) url(path string) string {
	u := c.repo.Base
	u.Path += "/" + c.repo.Name + "/" + path
	if c.repo.Upstream != "" {
		u.RawQuery = url.Values{"ns": {c.repo.Upstream}}.Encode()
	}
	return u.String()
}

func (c *Client) get(ctx context.Context, path string, header http.Header) (*http.Response, error) {
	if err := c.state.admit(c, false); err != nil {
		return nil, err
	}
	return c.send(ctx, http.MethodGet, path, header)
}

func (c *Client) send(ctx context.Context, method, path string, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.url(path), nil)
	if err != nil {
		return nil, err
	}
	req.Header = header
	req.Header.Set("User-Agent", userAgent)
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, withoutURL(err)
	}
	if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "" {
		defer resp.Body.Close()
		return nil, c.state.coolDown(c, resp, method == http.MethodHead)
	}
	return resp, nil
}

// withoutURL removes the URL from an error: a redirect's query is often a signature.
func withoutURL(err error) error {
	if wrapped, ok := errors.AsType[*url.Error](err); ok {
		return wrapped.Err
	}
	return err
}
