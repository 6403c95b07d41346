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

	"github.com/ulikunitz/xz"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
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
	stage  *staging

	// extracted is the size of all files so far.
	extracted int64
	// metadata is what was written although it did not fit.
	metadata int64
	// holes has the unpacked size of the layers that did not fit, by diff ID.
	holes map[string]int64
}

// newSurvey takes over the files of the archive that b pays for.
func (s *Store) newSurvey(b *budget, st *staging) *survey {
	b.survey = &survey{store: s, budget: b, stage: st, holes: map[string]int64{}}
	b.isOpenEnded, b.isDry = true, true
	return b.survey
}

// extract writes one file of the archive, or makes it a hole.
func (v *survey) extract(f *os.File, body io.Reader, size int64, buf []byte) error {
	size = min(size, v.budget.limit) // a larger one fails when it is read
	v.extracted += size
	spare, err := disks.Spare(v.budget.dir, diskspace.Image)
	if err != nil {
		return err
	}
	if size <= spare.Bytes && spare.Files > 0 {
		v.budget.isDry = false
		_, err := io.CopyBuffer(v.budget.write(f), body, buf)
		if v.budget.isDry = true; err != nil || isAmple(spare, v.extracted) {
			return err
		}
		return v.dropIfStored(f, size)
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

func isAmple(spare tree.Usage, size int64) bool { return size <= (spare.Bytes-ampleBytes)/ampleFactor }

// dropIfStored makes a hole of a layer that the store has, so that it takes no space from the new ones.
func (v *survey) dropIfStored(f *os.File, size int64) error {
	diff, _, notALayer := v.measure(io.NewSectionReader(f, 0, size))
	if notALayer != nil {
		return nil
	}
	if isStored, err := v.pinStored(diff); err != nil || !isStored {
		return err
	}
	return errors.Join(f.Truncate(0), f.Truncate(size))
}

// pinStored reports whether the store has a layer. No erasure takes it afterwards.
func (v *survey) pinStored(diff string) (bool, error) {
	path, err := v.store.layerPath(diff)
	if err == nil {
		err = v.stage.pin(diff)
	}
	if err != nil {
		return false, err
	}
	_, absent := os.Lstat(path)
	return absent == nil && v.store.hasRecipe(diff), nil
}

// measure returns a layer's diff ID, and about what it takes when it is unpacked.
func (v *survey) measure(layer io.Reader) (diff string, size int64, err error) {
	b := v.store.newBudget(v.budget.ctx)
	b.isDry = true
	plain, closePlain, err := imageformat.Decompress(layer)
	if err != nil {
		return "", 0, err
	}
	defer closePlain()
	if _, isXZ := plain.(*xz.Reader); isXZ && v.budget.pulled { // see unpackLayer
		return "", 0, fmt.Errorf("%w: it is compressed with xz", ErrArchive)
	}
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
func (v *survey) makeSpace(sources []source) error {
	missing, stored, err := v.missingLayers(sources)
	if err != nil {
		return err
	}
	spare, err := disks.Spare(v.budget.dir, diskspace.Image)
	if err != nil || (len(v.holes) == 0 && isAmple(spare, stored)) {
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
		if isHole {
			need += layer.size
			needsHole = true
		}
	}
	if need == 0 {
		return nil
	}
	if err := v.budget.ask(diskspace.Request{Size: tree.Usage{Bytes: need}}); err != nil || !needsHole {
		return err
	}
	return ErrSendAgain
}

// missingLayers returns the layers that the store lacks by diff ID, and their size in the archive.
func (v *survey) missingLayers(sources []source) (missing map[string]layerSource, size int64, err error) {
	missing = map[string]layerSource{}
	for i := range sources {
		cf, err := sources[i].checkedConfig()
		if err != nil {
			return nil, 0, err
		}
		for j, layer := range sources[i].layers {
			diff := cf.RootFS.DiffIDs[j].String()
			isStored, err := v.pinStored(diff)
			if err != nil {
				return nil, 0, err
			}
			if !isStored {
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
