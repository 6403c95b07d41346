// Package imagecopy gets a pod's image from other nodes when its registry does not serve it, and
// sends this node's images to them. Both go through a server, which decides who may have what.
package imagecopy

import (
	"cmp"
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
	"github.com/shepherd-project/shepherd/api/wire/imported"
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
	// SiblingsOnly excludes digests that no pod of this revision of the workload has run.
	// OrImported exempts imported images from that.
	SiblingsOnly, OrImported bool
	// LocalOnly asks no server, unless the policy is Always.
	LocalOnly bool
	// Previous is the digest that the container has run before its restart, or "".
	Previous string
}

const fromCache = "from this node's cache"

// Recorded reports whether an administrator has imported an image under the pod's name for it.
func (c *Copier) Recorded(ctx context.Context, r Request) (bool, error) {
	var record imported.Record
	err := (&fetch{Copier: c, Request: r}).ask(ctx, url.Values{imported.ParamRecorded: {"true"}}, &record)
	return record.Recorded, err
}

// Copy returns the image, and a phrase that says where it is from. It tries each node once.
func (c *Copier) Copy(ctx context.Context, r Request) (img *image.Image, origin string, err error) {
	if _, reserved := wire.ImageOwner(r.Ref); reserved {
		return (&fetch{Copier: c, Request: r}).own(ctx)
	}
	if r.Policy != image.PullAlways {
		// Only now, after the pull: the registry's image replaces a provisional one as soon as it can.
		if img, err := c.cfg.Store.LookupWorkload(r.Namespace, r.Workload, r.Ref); err == nil || r.LocalOnly {
			return img, fromCache, err
		}
	}
	f := &fetch{Copier: c, Request: r, credentials: c.nodeCredentials(ctx, r.Ref)}
	own, ownImport := c.cfg.Store.Cached(r.Request, f.credentials, r.Digest)
	digestKnown := r.Digest != "" || strings.Contains(r.Ref, "@")
	mayBeStale := r.SiblingsOnly && !digestKnown
	switch {
	case own != nil && ownImport && (r.OrImported || !mayBeStale):
		return own, "from an import on this node", nil
	case r.ImportedOnly:
		return f.findAndCopy(ctx, nil)
	case own != nil && (!mayBeStale || own.Digest == r.Previous):
		return own, fromCache, nil
	}
	img, origin, err = f.findAndCopy(ctx, own)
	if err != nil && mayBeStale && r.OrImported {
		f.SiblingsOnly, f.ImportedOnly = false, true
		if img, origin, importErr := f.findAndCopy(ctx, nil); !errors.As(importErr, new(noSourceError)) {
			return img, origin, importErr
		}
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
	// build is the name under which nodes store a namespace's image, or "".
	build string
}

// findAndCopy gets the digest that the server chooses. own is the node's image of that name, or nil.
func (f *fetch) findAndCopy(ctx context.Context, own *image.Image) (*image.Image, string, error) {
	query := url.Values{
		wire.ImageParamDigest:   {f.Digest},
		wire.ImageParamImported: {strconv.FormatBool(f.ImportedOnly)},
		wire.ImageParamSiblings: {strconv.FormatBool(f.SiblingsOnly)},
	}
	var found wire.ImageSources
	if err := f.ask(ctx, query, &found); err != nil {
		return nil, "", err
	}
	if own != nil && own.Digest == found.Digest {
		return own, fromCache, nil
	}
	return f.copyFromAny(ctx, found)
}

// ask decodes the server's JSON into response.
func (f *fetch) ask(ctx context.Context, query url.Values, response any) error {
	ctx, cancel := context.WithTimeout(upstream.WithPatience(ctx, serverTimeout), findTimeout)
	defer cancel()
	body, err := f.get(ctx, query)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(io.LimitReader(body, maxResponse)).Decode(response)
}

func (f *fetch) copyFromAny(ctx context.Context, found wire.ImageSources) (*image.Image, string, error) {
	var failed error
	for i, source := range found.Nodes {
		r := image.CopyRequest{
			Ref: cmp.Or(f.build, f.Ref), Digest: found.Digest, Workload: f.Workload, Provisional: found.Provisional,
			Imported: source.Imported, Grants: source.Grants, Progress: f.Progress,
			Blob: func(blob string) (io.ReadCloser, error) {
				query := url.Values{wire.ImageParamNode: {source.Node}, wire.ImageParamDigest: {found.Digest}, wire.ImageParamBlob: {blob}}
				return openBlob(ctx, i == len(found.Nodes)-1, func(ctx context.Context) (io.ReadCloser, error) { return f.get(ctx, query) })
			},
		}
		if f.build != "" || len(wire.MatchGrants(source.Grants, f.credentials)) == 0 {
			r.Namespace = f.Namespace // it is the namespace's own, or took the pod's Secrets
		}
		img, err := f.cfg.Store.Copy(ctx, r)
		if err == nil {
			return img, fmt.Sprintf("from node %s (%s)", source.Node, found.Reason), nil
		}
		if ctx.Err() != nil || errors.Is(err, image.ErrQuota) {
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
	message := fmt.Sprintf("%.400s", status.Message)
	if resp.StatusCode == http.StatusConflict {
		return nil, noSourceError(message)
	}
	return nil, errors.New(message)
}

// noSourceError is a server's reason why no node can give the pod its image.
type noSourceError string

func (e noSourceError) Error() string { return string(e) }
