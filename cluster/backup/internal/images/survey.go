package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

const (
	askTimeout  = 10 * time.Second
	askParallel = 16
	// maxHeld limits a node's list, in bytes. That is over 15,000 images.
	maxHeld = 4 << 20
	// stallTimeout is how long a transfer may stand still. A node reads a layer once before it sends it.
	stallTimeout = 5 * time.Minute
)

// survey is what the nodes have.
type survey struct {
	images   map[imported.ID]*held
	silent   map[string]bool
	problems []string
}

type held struct {
	architecture   string
	nodes, senders []string
}

func (s survey) holders(id imported.ID) []string {
	if h := s.images[id]; h != nil {
		return h.nodes
	}
	return nil
}

func (s survey) ids() []imported.ID {
	return slices.SortedFunc(maps.Keys(s.images), func(a, b imported.ID) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Digest, b.Digest), cmp.Compare(a.Index, b.Index))
	})
}

// survey asks all nodes.
func (k Keeper) survey(ctx context.Context) survey {
	s := survey{images: map[imported.ID]*held{}, silent: map[string]bool{}}
	var mu sync.Mutex
	var asking errgroup.Group
	asking.SetLimit(askParallel)
	for _, node := range k.Nodes {
		asking.Go(func() error {
			var list []imported.Held
			err := loop.Recover(ctx, func() (err error) {
				list, err = k.ask(ctx, node)
				return err
			})
			mu.Lock()
			defer mu.Unlock()
			if s.add(node, list); err != nil {
				s.silent[node.Name] = true
			}
			if err != nil && node.Ready { // other findings name a node that is down
				s.problems = append(s.problems, fmt.Sprintf("the images of node %s are unknown: %v", node.Name, err))
			}
			return nil
		})
	}
	_ = asking.Wait() // none fails
	for _, h := range s.images {
		slices.Sort(h.nodes)
		slices.Sort(h.senders)
	}
	slices.Sort(s.problems)
	return s
}

func (s survey) add(node Node, list []imported.Held) {
	for _, image := range list {
		h := s.images[image.ID]
		if h == nil {
			h = &held{architecture: node.Architecture}
			s.images[image.ID] = h
		}
		if slices.Contains(h.nodes, node.Name) {
			continue
		}
		if h.nodes = append(h.nodes, node.Name); !image.Unsendable {
			h.senders = append(h.senders, node.Name)
		}
	}
}

func (k Keeper) ask(ctx context.Context, node Node) (list []imported.Held, err error) {
	timeout := askTimeout
	if !node.Ready {
		timeout = time.Second
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := k.request(ctx, http.MethodGet, &url.URL{Host: node.Name, Path: imported.PathHeld}, nil)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, maxHeld)).Decode(&list); err != nil {
		return nil, fmt.Errorf("read its list: %w", err)
	}
	return list, nil
}

// request goes to the agent that is the URL's host.
func (k Keeper) request(ctx context.Context, method string, target *url.URL, body io.Reader) (io.ReadCloser, error) {
	target.Scheme = "http"
	req, err := http.NewRequestWithContext(ctx, method, target.String(), body)
	if err != nil {
		return nil, err
	}
	resp, err := k.Agents.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(resp.Body, 400)) // the status is enough
	if resp.StatusCode == http.StatusTooManyRequests {
		return nil, fmt.Errorf("%w: %q", errNotYet, strings.TrimSpace(string(text)))
	}
	return nil, fmt.Errorf("it responded with %d: %q", resp.StatusCode, strings.TrimSpace(string(text)))
}

var errNotYet = errors.New("it asks for another attempt")

// fromNode writes the archive of an image that a node has.
func (k Keeper) fromNode(ctx context.Context, w io.Writer, node string, id imported.ID) error {
	query := url.Values{wire.ImageParamName: {id.Name}, wire.ImageParamDigest: {id.Digest}}
	body, err := k.request(ctx, http.MethodGet, &url.URL{Host: node, Path: imported.PathBlobs, RawQuery: query.Encode()}, nil)
	if err == nil {
		defer body.Close()
		err = imported.Pack(w, body, id)
	}
	if err != nil {
		return fmt.Errorf("read it from node %s: %w", node, err)
	}
	return nil
}
