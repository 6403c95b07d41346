package input

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// CheckYAML finds what editors, web pages and chats leave in YAML, and what parsers do not name:
// tabs as indentation, code fences, no-break spaces and CR as a line end. parseErr is the parser's result.
//
// err is nil if the text can be used: it parses, and no key or list item is indented with a
// no-break space, which a parser takes for a part of the name. Otherwise err names the first such
// line and its cause, or is parseErr. doubt names a line of a usable text in which a no-break space
// was probably meant as a space. Quoted values, block scalars and comments may hold anything.
func CheckYAML(text []byte, parseErr error) (doubt, err error) {
	if err := checkLineEnds(text); err != nil {
		return nil, err
	}
	if parseErr == nil && !bytes.ContainsFunc(text, isOddSpace) {
		return nil, nil
	}
	s := yamlScanner{parent: -1}
	for line := range bytes.Lines(text) {
		s.number++
		s.scan(strings.TrimRight(string(line), "\r\n"))
	}
	switch {
	case parseErr == nil && s.misread == nil:
		return s.doubt, nil
	case parseErr == nil:
		return nil, s.misread
	case s.syntax == nil && s.doubt != nil:
		return nil, fmt.Errorf("%w; also, %w", parseErr, s.doubt)
	}
	return nil, cmp.Or(s.syntax, parseErr)
}

// hiddenSeparator matches a document separator next to a carriage return without a line feed.
var hiddenSeparator = regexp.MustCompile(`\r---(?:[ \t\r\n]|$)|(?m:^)---[ \t]*\r[^\r\n]`)

// checkLineEnds refuses the line ends of classic Mac OS around a separator. kubectl splits documents only at line
// feeds, and the parser then reads only the first document of each part.
func checkLineEnds(text []byte) error {
	if !bytes.ContainsRune(text, '\r') {
		return nil
	}
	text = bytes.TrimLeft(bytes.TrimPrefix(text, []byte("---\r")), "\r") // the first separator hides no document
	if hiddenSeparator.Match(text) {
		return errors.New("its lines end with CR alone, which would hide the documents after the first; save it with LF or CRLF line ends")
	}
	return nil
}

// isOddSpace reports whether r looks like a space or like nothing, but is text to YAML.
func isOddSpace(r rune) bool { return r >= 0xa0 && (unicode.Is(unicode.Zs, r) || r == '\u200b') }

func isBlank(r rune) bool { return r == ' ' || r == '\t' || isOddSpace(r) }

const oddSpace = `(?:[^\P{Zs} ]|\x{200b})`

var (
	yamlKey        = regexp.MustCompile(`^("(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[^"'\[{#|>](?:[^ ]| +[^ #])*?) *:(?:[ \t]+|$)`)
	yamlProperties = regexp.MustCompile(`^(?:[&!]\S*(?:[ \t]+|$))+`)
	// oddSeparator matches where YAML needs a space after a dash, a key or a document marker.
	oddSeparator = regexp.MustCompile(`^(?:-|---|["']?[\w./-]+["']?:)` + oddSpace + `|^[\w./-]+` + oddSpace + `+:`)
)

// yamlScanner follows just enough of YAML's syntax to tell structure from values.
type yamlScanner struct {
	number int // of the line
	parent int // the column of the latest key or dash

	plain       bool // an unquoted value may continue
	block       bool // within a block scalar
	blockIndent int  // 0 until its first line
	quote       rune // the open quote
	depth       int  // open brackets

	// The first line of each kind.
	syntax  error // it explains a parser's error
	misread error // it is wrong even if it parses
	doubt   error // it may be meant
}

func (s *yamlScanner) note(cause string, kinds ...*error) {
	for _, first := range kinds {
		if *first == nil {
			*first = fmt.Errorf("line %d: %s", s.number, cause)
		}
	}
}

// noteOddSpace notes the first odd space of text, if it has one.
func (s *yamlScanner) noteOddSpace(text, where string, kinds ...*error) {
	i := strings.IndexFunc(text, isOddSpace)
	if i < 0 {
		return
	}
	r, _ := utf8.DecodeRuneInString(text[i:])
	name := "a no-break space"
	if !strings.ContainsRune("\u00a0\u2007\u202f", r) {
		name = "a typographic space"
	}
	s.note(fmt.Sprintf("it has %s (%U) %s, as text from web pages does; replace it with a normal space", name, r, where), kinds...)
}

const tabCause = "it is indented with a tab; YAML needs spaces"

func (s *yamlScanner) scan(line string) {
	if line == "---" || strings.HasPrefix(line, "--- ") {
		s.parent, s.plain, s.block, s.quote, s.depth = -1, false, false, 0, 0
		s.scanValue(line[len("---"):])
		return
	}
	spaces := len(line) - len(strings.TrimLeft(line, " "))
	if spaces == len(line) || s.inBlock(line, spaces) {
		return
	}
	if s.quote != 0 || s.depth > 0 {
		s.scanFlow(line)
		return
	}
	content := strings.TrimLeftFunc(line, isBlank)
	indent := line[:len(line)-len(content)]
	s.plain = s.plain && spaces > s.parent
	if strings.Contains(indent, "\t") {
		s.note(tabCause, &s.syntax)
	}
	if !s.plain && (strings.HasPrefix(content, "- ") || yamlKey.MatchString(content)) {
		s.noteOddSpace(indent, "in its indentation", &s.misread)
	}
	s.noteOddSpace(indent, "in its indentation", &s.syntax, &s.doubt)
	if strings.HasPrefix(content, "```") || strings.HasPrefix(line, "~~~") {
		s.note("remove the Markdown code fence", &s.syntax)
	}
	if !s.plain || s.parent < 0 {
		s.scanEntry(content, spaces)
	}
}

// inBlock reports whether a line that is not empty belongs to a block scalar.
func (s *yamlScanner) inBlock(line string, spaces int) bool {
	if s.block && s.blockIndent == 0 && spaces > s.parent {
		if s.blockIndent = spaces; line[spaces] == '\t' {
			s.note(tabCause, &s.syntax)
		}
	}
	s.block = s.block && spaces > s.parent && spaces >= s.blockIndent
	return s.block
}

// scanEntry reads the dashes and the key of a line, and then its value.
func (s *yamlScanner) scanEntry(text string, column int) {
	for len(text) > 0 && strings.Contains("-?:", text[:1]) && (len(text) == 1 || text[1] == ' ' || text[1] == '\t') {
		rest := strings.TrimLeft(text[1:], " \t")
		if strings.Contains(text[:len(text)-len(rest)], "\t") {
			s.note("a tab follows the dash; YAML needs a space", &s.syntax)
		}
		s.parent, column, text = column, column+len(text)-len(rest), rest
	}
	s.noteOddSpace(oddSeparator.FindString(text), "beside a colon or dash", &s.syntax, &s.doubt)
	if key := yamlKey.FindString(text); key != "" {
		s.noteOddSpace(key[:len(key)-len(strings.TrimLeftFunc(key, isOddSpace))], "before a key", &s.syntax, &s.doubt)
		s.parent, text = column, text[len(key):]
	}
	s.scanValue(text)
}

func (s *yamlScanner) scanValue(text string) {
	text = strings.TrimLeft(text, " \t")
	text = text[len(yamlProperties.FindString(text)):]
	s.plain = false
	if text == "" || text[0] == '#' {
		return
	}
	value, _, _ := strings.Cut(text, " #")
	switch text[0] {
	case '"', '\'', '[', '{':
		s.scanFlow(text)
	case '|', '>':
		s.noteOddSpace(value, "after "+text[:1], &s.syntax)
		s.block, s.blockIndent = true, 0
		if i := strings.IndexAny(value, "123456789"); i >= 0 {
			s.blockIndent = max(s.parent, 0) + int(value[i]-'0')
		}
	default:
		s.plain = true
		value, _, _ = strings.Cut(value, "#")
		s.noteOddSpace(value[:len(value)-len(strings.TrimLeftFunc(value, isBlank))]+value[len(strings.TrimRightFunc(value, isBlank)):],
			"at the start or end of a value without quotes", &s.doubt)
	}
}

// scanFlow reads quotes and brackets, which may stay open for the next line.
func (s *yamlScanner) scanFlow(text string) {
	escaped, previous, last := false, ' ', ',' // last is the latest character that is not blank
	for i, r := range text {
		switch between := strings.ContainsRune(`[]{},:"'`, last); {
		case escaped:
			escaped = false
		case s.quote != 0:
			if escaped = s.quote == '"' && r == '\\'; r == s.quote {
				s.quote = 0 // the second quote of '' opens it again
			}
		case r == '#' && (previous == ' ' || previous == '\t'):
			return
		case (r == '"' || r == '\'') && between:
			if s.quote = r; isOddSpace(previous) && last != ':' {
				s.noteOddSpace(string(previous), "before a quote", &s.syntax, &s.misread)
			}
		case r == '[' || r == '{':
			s.depth++
		case r == ']' || r == '}':
			s.depth = max(s.depth-1, 0)
		case isOddSpace(r) && between:
			s.noteOddSpace(text[i:], "outside quotes", &s.syntax, &s.doubt)
		}
		if previous = r; !isBlank(r) {
			last = r
		}
	}
}
