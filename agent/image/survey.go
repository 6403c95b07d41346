package image

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// ErrSendAgain ends an import that has only made space for its archive. The same import then succeeds.
var ErrSendAgain = errors.New("the disk was short of space, and now has enough for this archive: repeat the import")

const (
	// An import need not measure its layers if the disk can spare ampleFactor times their size, and ampleBytes more.
	ampleFactor, ampleBytes = 10, 1 << 30
	// maxSurveyed limits the manifests and configurations that are written without asking the disk, in bytes.
	maxSurveyed = 16 << 20
)

// twiceIfNeeded repeats an import after ErrSendAgain, if its archive is a file.
func twiceIfNeeded(archive io.Reader, do func() ([]*Image, error)) ([]*Image, error) {
	file, ok := archive.(io.Seeker)
	if !ok || sizeOf(archive) == 0 {
		return do()
	}
	start, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil, err
	}
	if images, err := do(); !errors.Is(err, ErrSendAgain) {
		return images, err
	}
	if _, err := file.Seek(start, io.SeekStart); err != nil {
		return nil, err
	}
	return do()
}

// survey keeps an import from erasing kept data in vain. An archive may be no image, be cut off, expand beyond the disk,
// or add nothing, and only its end shows that. So it is extracted only as far as the disk has space. The other layers are
// measured as they pass, and become holes. Space is made once the archive is known to be sound and to fit.
type survey struct {
	store  *Store
	budget *budget
	// isPipe says that the sender may be unable to repeat the archive.
	isPipe bool

	// extracted is the size of all files so far, and skipped that of the holes among them.
	extracted, skipped int64
	// metadata is what was written after the first hole.
	metadata int64
	// holes has the unpacked size of the skipped layers, by diff ID.
	holes map[string]int64
}

// newSurvey takes over the files of the archive that b pays for.
func (s *Store) newSurvey(b *budget, isPipe bool) *survey {
	b.survey = &survey{store: s, budget: b, isPipe: isPipe, holes: map[string]int64{}}
	b.isOpenEnded, b.isDry = true, true
	return b.survey
}

// extract writes one file of the archive, or makes it a hole.
func (v *survey) extract(f *os.File, body io.Reader, size int64, buf []byte) error {
	size = min(size, v.budget.limit) // a larger one fails when it is read
	v.extracted += size
	fits, err := v.fits(size)
	if err != nil {
		return err
	}
	if fits {
		v.budget.isDry = false
		defer func() { v.budget.isDry = true }()
		_, err := io.CopyBuffer(v.budget.write(f), body, buf)
		return err
	}
	content := bufio.NewReader(body)
	if head, _ := content.Peek(512); isJSON(head) && v.metadata+size <= maxSurveyed { // the copy gets any error again
		v.metadata += size
		_, err := io.CopyBuffer(v.budget.write(f), content, buf)
		return err
	}
	// A file that is no layer matters only if an image names it. makeSpace then finds its hole.
	if diff, unpacked, err := v.measure(content); err == nil {
		v.holes[diff] = unpacked
	}
	v.skipped += size
	if _, err := io.Copy(io.Discard, content); err != nil {
		return err
	}
	return f.Truncate(size)
}

// isJSON tells the beginning of a manifest or a configuration from that of a layer, whose first name is padded with zeros.
func isJSON(head []byte) bool {
	text := bytes.TrimSpace(head)
	return len(text) > 0 && (text[0] == '{' || text[0] == '[') && !bytes.Contains(head, []byte{0})
}

// fits reports whether the disk takes a file. Only a pipe gets kept data for that, as any writer of unknown size does.
func (v *survey) fits(size int64) (bool, error) {
	if v.skipped > 0 {
		return false, nil
	}
	if !v.isPipe {
		spare, err := disks.Spare(v.budget.dir, diskspace.Image)
		return size <= spare.Bytes && spare.Files > 0, err
	}
	// Its layers are unpacked beside it.
	err := v.budget.ask(diskspace.Request{Size: tree.Usage{Bytes: size}, Rest: v.extracted, IsOpenEnded: true})
	if errors.Is(err, ErrNoSpace) {
		return false, nil
	}
	return err == nil, err
}

// measure returns a layer's diff ID, and about what it takes when it is unpacked.
func (v *survey) measure(layer io.Reader) (diff string, size int64, err error) {
	b := v.store.newBudget(v.budget.ctx)
	b.isDry = true
	plain, closePlain, err := decompress(layer)
	if err != nil {
		return "", 0, err
	}
	defer closePlain()
	sum := sha256.New()
	stream := b.read(io.TeeReader(plain, sum))
	for files := tar.NewReader(stream); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return "", 0, blame(err)
		}
		size += entryCost + min(h.Size, b.limit)
	}
	if _, err := io.Copy(io.Discard, stream); err != nil {
		return "", 0, blame(err)
	}
	return digestOf(sum), size, nil
}

// makeSpace asks for all that the archive's images need. It returns ErrSendAgain if one of them needs a hole.
func (v *survey) makeSpace(st *staging, sources []source) error {
	missing, stored, err := v.missingLayers(st, sources)
	if err != nil {
		return err
	}
	spare, err := disks.Spare(v.budget.dir, diskspace.Image)
	if err != nil || (v.skipped == 0 && stored <= (spare.Bytes-ampleBytes)/ampleFactor) {
		return err
	}
	var need int64
	needsHole := false
	for diff, layer := range missing {
		size, isHole := v.holes[diff]
		if !isHole {
			if size, err = v.measureExtracted(layer, diff); err != nil {
				return fmt.Errorf("layer %s: %w", diff, err)
			}
		}
		need += size
		needsHole = needsHole || isHole
	}
	if needsHole {
		need += v.skipped
	}
	if need == 0 {
		return nil
	}
	if err := v.budget.ask(diskspace.Request{Size: tree.Usage{Bytes: need}}); err != nil || !needsHole {
		return err
	}
	return ErrSendAgain
}

// missingLayers returns the layers that the store lacks by diff ID, and their size in the archive. It pins the others,
// so that no erasure takes them.
func (v *survey) missingLayers(st *staging, sources []source) (missing map[string]layerSource, size int64, err error) {
	missing = map[string]layerSource{}
	for i := range sources {
		cf, err := sources[i].checkedConfig()
		if err != nil {
			return nil, 0, err
		}
		for j, layer := range sources[i].layers {
			diff := cf.RootFS.DiffIDs[j].String()
			path, err := v.store.layerPath(diff)
			if err == nil {
				err = st.pin(diff)
			}
			if err != nil {
				return nil, 0, err
			}
			if _, err := os.Lstat(path); err != nil || !v.store.hasRecipe(diff) {
				missing[diff] = layer
				size += layer.size
			}
		}
	}
	return missing, size, nil
}

func (v *survey) measureExtracted(layer layerSource, diff string) (int64, error) {
	file, err := layer.open()
	if err != nil {
		return 0, err
	}
	defer file.Close() // read-only
	got, size, err := v.measure(file)
	if err == nil && got != diff {
		err = fmt.Errorf("%w: it is damaged", ErrDigest)
	}
	return size, err
}
