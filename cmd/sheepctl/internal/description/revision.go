package description

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
)

// A cluster file has its revision in a comment, because earlier releases refuse a key that they do not know.
var revisionComment = regexp.MustCompile(`(?m)^(?:\x{feff})?[ \t]*#[ \t]*cluster revision:[ \t]*(\S*)`)

func revisionLine(revision int64) string {
	return fmt.Sprintf("# cluster revision: %d (sheepctl updates this line)", revision)
}

// RevisionOf returns the revision on which a cluster file is based, or 0 if it names none.
func RevisionOf(text string) (int64, error) {
	found := revisionComment.FindAllStringSubmatch(text, -1)
	switch len(found) {
	case 0:
		return 0, nil
	case 1:
		revision, err := strconv.ParseInt(found[0][1], 10, 32)
		if err != nil || revision < 1 {
			return 0, fmt.Errorf("the cluster revision %q is not a positive number; `sheepctl cluster describe` prints the current one", found[0][1])
		}
		return revision, nil
	}
	return 0, errors.New("it has several lines with a cluster revision; keep one")
}

// SetRevision changes the revision of a cluster file in place, so that its other bytes, its owner and
// links to it stay. It does nothing, and returns false, for a pipe, for JSON and for UTF-16.
func SetRevision(path string, revision int64) (set bool, err error) {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return false, err
	}
	text, err := os.ReadFile(path)
	if err != nil || bytes.IndexByte(text, 0) >= 0 {
		return false, err
	}
	from, tail := len(text), []byte(nil)
	if at := revisionComment.FindSubmatchIndex(text); at != nil {
		from, tail = at[2], slices.Concat([]byte(strconv.FormatInt(revision, 10)), text[at[3]:])
	} else if bytes.HasPrefix(bytes.TrimLeft(text, "\ufeff \t\r\n"), []byte("{")) {
		return false, nil
	} else {
		tail = appendedLine(text, revisionLine(revision))
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return false, err
	}
	if _, err = f.WriteAt(tail, int64(from)); err == nil {
		err = f.Truncate(int64(from + len(tail)))
	}
	err = errors.Join(err, f.Close())
	return err == nil, err
}

// appendedLine returns what adds a line to a text, with the text's own line ends.
func appendedLine(text []byte, line string) []byte {
	end := "\n"
	if bytes.Contains(text, []byte("\r\n")) {
		end = "\r\n"
	}
	if !bytes.HasSuffix(text, []byte("\n")) {
		line = end + line
	}
	return []byte(line + end)
}
