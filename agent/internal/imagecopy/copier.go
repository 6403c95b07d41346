// Package imagecopy gets a pod's image from other nodes when its registry does not serve it, and
// sends this node's images to them. Both go through a server, which decides who may have what.
package imagecopy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// A server asks other nodes for up to 2 s before it responds.
	serverTimeout, findTimeout = 3 * time.Second, 7 * time.Second
	// helperTimeout is for a credential helper, which may hang together with its registry.
	helperTimeout = time.Second
	maxResponse   = 1 << 20
)

// Config configures a Copier.
type Config struct {
	Store *image.Store
	// Transport reaches the servers. It should have a connection of its own, so that no watch waits
	// behind a layer.
	Transport http.RoundTripper
	Logger    hclog.Logger
}

// Copier is safe for concurrent use.
type Copier struct{ cfg Config }

// New returns a Copier.
func New(cfg Config) *Copier {
	cfg.Logger = cfg.Logger.Named("image")
	return &Copier{cfg: cfg}
}

// Request is a pod's request that the registry has not served.
type Request struct {
	image.Request
	Pod      string // its name
	Workload string // the same for pods that can replace each other
	// Digest is what the registry has said the tag stands for, if it got that far.
	Digest string
	// ImportedOnly excludes images that came from the registry.
	ImportedOnly bool
	// SiblingsOnly excludes digests that no pod of the workload runs.
	SiblingsOnly bool
}

// Copy returns the image, and a phrase that says where it is from. It tries each node once.
func (c *Copier) Copy(ctx context.Context, r Request) (img *image.Image, origin string, err error) {
	const local = "from this node's cache"
	if r.Policy != image.PullAlways {
		// Only now, after the pull: the registry's image replaces a provisional one as soon as it can.
		if img, err := c.cfg.Store.LookupWorkload(r.Namespace, r.Workload, r.Ref); err == nil {
			return img, local, nil
		}
	}
	f := &fetch{Copier: c, Request: r, credentials: c.nodeCredentials(ctx, r.Ref)}
	own, imported := c.cfg.Store.Cached(r.Request, f.credentials, r.Digest)
	switch {
	case own != nil && imported:
		return own, "from an import on this node", nil
	case r.ImportedOnly:
		own = nil
	case own != nil && (r.Digest != "" || strings.Contains(r.Ref, "@")):
		return own, local, nil
	}
	// The cache may be older than what the workload runs.
	f.SiblingsOnly = r.SiblingsOnly || own != nil
	found, err := f.find(ctx)
	if err == nil && own != nil && own.Digest == found.Digest {
		return own, local, nil
	}
	if err == nil {
		img, origin, err = f.copyFromAny(ctx, found)
	}
	if err != nil && own != nil && !r.SiblingsOnly {
		return own, local, nil
	}
	return img, origin, err
}

func (c *Copier) nodeCredentials(ctx context.Context, ref string) []string {
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	ids, err := c.cfg.Store.NodeCredentials(ctx, ref)
	if err != nil { // the pull reports it too
		c.cfg.Logger.Debug("copying an image without some of the node's credentials", "image", ref, "error", err)
	}
	return ids
}

// fetch is one attempt to copy an image.
type fetch struct {
	*Copier
	Request
	credentials []string // the node's
}

func (f *fetch) find(ctx context.Context) (found wire.ImageSources, err error) {
	ctx, cancel := context.WithTimeout(upstream.WithPatience(ctx, serverTimeout), findTimeout)
	defer cancel()
	body, err := f.get(ctx, url.Values{
		wire.ImageParamDigest: {f.Digest}, wire.ImageParamImported: {strconv.FormatBool(f.ImportedOnly)}, wire.ImageParamSiblings: {strconv.FormatBool(f.SiblingsOnly)},
	})
	if err != nil {
		return found, err
	}
	defer body.Close()
	err = json.NewDecoder(io.LimitReader(body, maxResponse)).Decode(&found)
	return found, err
}

func (f *fetch) copyFromAny(ctx context.Context, found wire.ImageSources) (*image.Image, string, error) {
	var failed error
	for i, source := range found.Nodes {
		r := image.CopyRequest{
			Ref: f.Ref, Digest: found.Digest, Workload: f.Workload, Provisional: found.Provisional,
			Imported: source.Imported, Grants: source.Grants, Progress: f.Progress,
			Blob: func(blob string) (io.ReadCloser, error) {
				query := url.Values{wire.ImageParamNode: {source.Node}, wire.ImageParamDigest: {found.Digest}, wire.ImageParamBlob: {blob}}
				return openBlob(ctx, i == len(found.Nodes)-1, func(ctx context.Context) (io.ReadCloser, error) { return f.get(ctx, query) })
			},
		}
		if len(wire.MatchGrants(source.Grants, f.credentials)) == 0 {
			r.Namespace = f.Namespace // it took the pod's Secrets
		}
		img, err := f.cfg.Store.Copy(ctx, r)
		if err == nil {
			return img, fmt.Sprintf("from node %s (%s)", source.Node, found.Reason), nil
		}
		if ctx.Err() != nil {
			return nil, "", err
		}
		f.cfg.Logger.Warn("image not copied from a node", "image", f.Ref, "node", source.Node, "error", err)
		failed = fmt.Errorf("node %s, the last of %d that have it: %w", source.Node, len(found.Nodes), err)
	}
	if failed == nil {
		failed = errors.New("the server named no node")
	}
	return nil, "", failed
}

// get requests the pod's images subresource.
func (f *fetch) get(ctx context.Context, query url.Values) (io.ReadCloser, error) {
	query.Set(wire.ImageParamName, f.Ref)
	target := url.URL{Scheme: "https", Host: upstream.Host, Path: "/api/v1/namespaces/" + f.Namespace + "/pods/" + f.Pod + "/images", RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}
	req.Header[wire.HeaderNodeCredentials] = f.credentials
	resp, err := f.cfg.Transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	var status struct{ Message string }
	if json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(&status) != nil || status.Message == "" {
		return nil, fmt.Errorf("the server returned %s", resp.Status)
	}
	return nil, fmt.Errorf("%.400s", status.Message)
}
