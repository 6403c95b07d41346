package api

import (
	"context"
	"iter"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/internal/crd"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// largeResponse is the size in bytes from which an encoded object is charged by itself.
	largeResponse = 16 << 10
	// streamTimeout is how long a response that has begun waits for memory before it is aborted.
	streamTimeout = 2 * time.Minute
	// conversionBatch is about how many bytes one call of a conversion webhook converts.
	conversionBatch = 512 << 10
	// convertedAhead is how many bytes are converted before the status is sent. The cache of
	// conversions holds twice as many.
	convertedAhead = 8 << 20
)

// readSource is what all reads of one server share. It is safe for concurrent use.
type readSource struct {
	Store   *fsm.Store
	Index   *index.Index
	Decoder *resource.Decoder
	Cache   *encodedCache
	Memory  *memoryBudget
	Queue   *turns // limits concurrent decoding and encoding
	// Now is the cluster's time.
	Now func() time.Time
	// WriteTimeout is how long a client may take to read one chunk of a response.
	WriteTimeout time.Duration
}

// reader decodes and encodes the stored objects of one request, one at a time and within the
// memory budget. It belongs to the request's goroutine.
type reader struct {
	s       *readSource
	kind    *resource.Kind
	payer   string
	turn    *readTurn
	ctx     context.Context // ends its waits
	timeout time.Duration   // of a wait for memory
	// buffered: the response is built in memory that is paid for already.
	buffered bool
}

// newReader returns the reader of a request.
func (s *readSource) newReader(r *http.Request, kind *resource.Kind) *reader {
	return s.readerFor(r.Context(), kind, identityFrom(r.Context()).Payer(), clientFrom(r.Context()))
}

// newBufferedReader returns a reader for a response that is built in memory which payer has reserved.
func (s *readSource) newBufferedReader(ctx context.Context, kind *resource.Kind, payer string) *reader {
	rd := s.readerFor(ctx, kind, payer, clientOf(payer, 0))
	rd.buffered = true
	return rd
}

func (s *readSource) readerFor(ctx context.Context, kind *resource.Kind, payer string, c client) *reader {
	queue := s.Queue
	if kind.Definition.HasWebhook() {
		queue = nil // nobody may hold a slot while waiting for a conversion webhook
	}
	return &reader{s: s, kind: kind, payer: payer, turn: newReadTurn(queue, c), ctx: ctx, timeout: memoryTimeout}
}

// begun says that the status is sent: the request's timeout no longer applies.
func (rd *reader) begun() { rd.ctx, rd.timeout = context.Background(), streamTimeout }

// work runs do with a turn and with the memory that cost estimates. It gives up the turn while it
// waits for memory.
func (rd *reader) work(cost func() int64, do func() error) error {
	if !rd.turn.held() {
		defer rd.turn.end()
	}
	if err := rd.turn.begin(rd.ctx); err != nil {
		return err
	}
	bytes := cost()
	if bytes == 0 {
		return do()
	}
	g := rd.s.Memory.work.TryTake(rd.payer, bytes)
	if g == nil {
		rd.turn.end()
		var err error
		if g, err = rd.s.Memory.work.waitUpTo(rd.ctx, rd.timeout, rd.payer, bytes); err != nil {
			return err
		}
	}
	defer g.Release()
	if err := rd.turn.begin(rd.ctx); err != nil {
		return err
	}
	return do()
}

// copies adds those of a conversion to a number of copies.
func (rd *reader) copies(n int64) int64 {
	if rd.kind.Definition.HasWebhook() {
		return n + copiesToConvert
	}
	return n
}

// decoding runs do, which decodes o and keeps nothing large of it.
func (rd *reader) decoding(o *fsm.Object, do func() error) error {
	if !isLarge(rd.kind, o) {
		return do()
	}
	return rd.work(func() int64 {
		if rd.s.Decoder.Has(o) && !rd.kind.Definition.HasWebhook() && crd.ReadGrowth(rd.kind, o) < largeGrowth {
			return 0
		}
		return rd.copies(copiesToRead) * shownCopyBytes(rd.kind, o)
	}, do)
}

// matches is selector.matches within the budget.
func (rd *reader) matches(sel selector, o *fsm.Object) (ok bool, err error) {
	if sel.empty() || !isLarge(rd.kind, o) || !sel.hasKey(o.Key) {
		return sel.matches(rd.s.Decoder, o)
	}
	err = rd.decoding(o, func() (err error) {
		ok, err = sel.matches(rd.s.Decoder, o)
		return err
	})
	return ok, err
}

// objectVersion is an object to encode. With either flag it is not what the decoder knows under its revision.
type objectVersion struct {
	*fsm.Object
	// former: it is the state before that revision, as a watch shows what left its selection.
	former bool
	// preview: it may be the result of a dry run, which nobody else must see.
	preview bool
}

// encoded returns read-only bytes, which the caller may send until it releases the grant.
//
// Their size is known only once they exist. If they find no memory, they are dropped, so that a
// waiting request holds nothing, and fetched again with the memory in hand.
func (rd *reader) encoded(v objectVersion, e encoding) (data []byte, g *budget.Grant, err error) {
	responses := rd.s.Memory.responses
	for {
		if data, err = rd.lookUp(v, e); err != nil || len(data) < largeResponse || rd.buffered {
			g.Release()
			return data, nil, err
		}
		size := int64(len(data))
		if g = responses.Share(rd.payer, &data[0], size, g); g != nil {
			return data, g, nil
		}
		rd.turn.end()
		if g, err = responses.waitUpTo(rd.ctx, rd.timeout, rd.payer, size+size/64); err != nil { // an age may get longer
			return nil, nil, err
		}
	}
}

// lookUp encodes an object unless another request has done so.
func (rd *reader) lookUp(v objectVersion, e encoding) (data []byte, err error) {
	large, cache := isLarge(rd.kind, v.Object), rd.s.Cache
	if v.preview {
		cache = newEncodedCache(0)
	}
	if !large && !e.isPlainObject() {
		return rd.encode(v, e)
	}
	key := rd.keyOf(v, e)
	if data = cache.get(key); data != nil {
		return data, nil
	}
	build := func() (err error) {
		if data = cache.get(key); data != nil {
			return nil
		}
		if data, err = rd.encode(v, e); err == nil {
			cache.add(key, data)
		}
		return err
	}
	if !large {
		err = build()
		return data, err
	}
	err = rd.work(func() int64 {
		switch {
		case cache.get(key) != nil: // while this request waited for its turn
			return 0
		case e.formatted():
			return rd.copies(copiesToFormat) * shownCopyBytes(rd.kind, v.Object)
		}
		return rd.copies(copiesToRead) * shownCopyBytes(rd.kind, v.Object)
	}, build)
	return data, err
}

func (rd *reader) keyOf(v objectVersion, e encoding) encodedKey {
	key := encodedKey{object: v.Key, revision: v.Modified, former: v.former, as: rd.kind.GVK.GroupVersion(), encoding: e}
	if def := rd.kind.Definition; def != nil {
		key.definition = def.Stored.Modified
	}
	if e.media.shape == shapeTable {
		key.second = rd.s.Now().Unix()
	}
	return key
}

func (rd *reader) encode(v objectVersion, e encoding) ([]byte, error) {
	o, err := rd.kind.Show(v.Object)
	if err != nil {
		return nil, err
	}
	if e.media == (mediaType{form: formProtobuf, shape: shapeObject}) {
		if e.item {
			return resource.AppendItem(nil, o)
		}
		return resource.AppendEnvelope(nil, o)
	}
	decode := rd.s.Decoder.Decode
	if v.former || v.preview {
		decode = resource.Decode
	}
	obj, err := decode(o)
	if err != nil {
		return nil, err
	}
	return encodeAs(e, rd.kind, obj, rd.s.Now)
}

// convertAhead has a conversion webhook convert the first objects in batches, up to about limit
// bytes, into the cache from which they are then shown one by one. It returns their number.
func (rd *reader) convertAhead(objects iter.Seq[*fsm.Object], limit int) (n int, err error) {
	const cacheEntry = 256 // bytes
	var batch []*fsm.Object
	convert := func() error {
		return rd.work(func() (bytes int64) {
			for _, o := range batch {
				bytes += copiesToConvert * (resource.Weight(o) + int64(len(o.Data)) + crd.ReadGrowth(rd.kind, o))
			}
			return bytes
		}, func() error {
			_, err := rd.kind.Codec.Show(batch)
			return err
		})
	}
	size := 0
	for o := range objects {
		bytes := len(o.Data)
		if growth := crd.ReadGrowth(rd.kind, o); growth >= largeGrowth {
			bytes += int(growth)
		}
		batch, size, limit, n = append(batch, o), size+bytes, limit-bytes-cacheEntry, n+1
		if limit <= 0 {
			break
		}
		if size >= conversionBatch {
			if err := convert(); err != nil {
				return 0, err
			}
			batch, size = nil, 0
		}
	}
	return n, convert()
}

// each calls do for the items of a response. It waits for the turn before each one.
func (rd *reader) each(items []*fsm.Object, do func(i int, o *fsm.Object) error) error {
	converted := 0
	for i, o := range items {
		if i == converted && rd.kind.Definition.HasWebhook() {
			n, err := rd.convertAhead(slices.Values(items[i:]), conversionBatch)
			if err != nil {
				return err
			}
			converted += n
		}
		rd.turn.goOn()
		if err := do(i, o); err != nil {
			return err
		}
	}
	return nil
}
