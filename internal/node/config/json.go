package config

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const jsonSpace = " \t\r\n"

// listIndex matches the position in a list, which a field's path has. The line and column say the same.
var listIndex = regexp.MustCompile(`\.\d+\b`)

// explainJSONError returns the position and cause of an error from decoding data as a Config.
func explainJSONError(data []byte, err error) error {
	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		offset, cause := explainSyntax(data, syntax)
		return errorAt(data, offset, cause)
	}

	var mismatch *json.UnmarshalTypeError
	if errors.As(err, &mismatch) {
		subject := "the configuration"
		if mismatch.Field != "" {
			key := listIndex.ReplaceAllString(strings.TrimPrefix(mismatch.Field, "ContainerDefaults."), "")
			subject = fmt.Sprintf("%q", key)
		}

		cause := fmt.Sprintf("%s needs %s here, not this %s", subject, describeType(mismatch.Type), mismatch.Value)
		return errorAt(data, int(mismatch.Offset)-1, cause)
	}

	// Errors from parsing addresses have no position. Find the key that fails on its own.
	var members map[string]json.RawMessage
	_ = json.Unmarshal(data, &members) // the syntax is valid
	for _, key := range slices.Sorted(maps.Keys(members)) {
		if err := json.Unmarshal(fmt.Appendf(nil, "{%q:%s}", key, members[key]), new(Config)); err != nil {
			return errorAt(data, bytes.Index(data, members[key]), fmt.Sprintf("%q: %s", key, err))
		}
	}

	return err
}

// explainSyntax returns the offset and likely cause of a syntax error.
func explainSyntax(data []byte, err *json.SyntaxError) (offset int, cause string) {
	message := err.Error()
	if strings.HasPrefix(message, "unexpected end") {
		return len(bytes.TrimRight(data, jsonSpace)), "the file ends too early: close every bracket and quote"
	}

	// The error points to the character's last byte.
	offset = int(err.Offset) - 1
	for offset > 0 && !utf8.RuneStart(data[offset]) {
		offset--
	}

	found, _ := utf8.DecodeRune(data[offset:])
	before := bytes.TrimRight(data[:offset], jsonSpace)
	switch {
	case found == 0:
		return offset, "a zero byte, as in UTF-16 without a byte order mark: save the file as UTF-8"
	case strings.Contains(message, "escape"):
		return offset, `invalid escape sequence: write a backslash as \\`
	case strings.Contains(message, "in string literal"):
		return offset, "a closing quote is missing, or the string contains a control character"
	case found == '/' || found == '#':
		return offset, "JSON does not allow comments, or text without double quotes"
	case strings.ContainsRune("}],", found) && bytes.HasSuffix(before, []byte(",")):
		return len(before) - 1, "one comma too many: remove it"
	case strings.Contains(message, "after top-level"):
		return offset, "text after the end of the configuration: put all keys in one pair of braces"
	case strings.HasSuffix(message, "after object key"):
		return offset, "a colon is missing after the key"
	case strings.Contains(message, "' after "):
		return offset, fmt.Sprintf("expected a comma or a matching bracket, found %q", found)
	}

	return offset, fmt.Sprintf(`unexpected %q: write keys and text in "double quotes", true and false in lower case`,
		found)
}

// describeType returns how a value of type t is written in JSON.
func describeType(t reflect.Type) string {
	isText := reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return describeType(t.Elem())
	case kind == reflect.String || isText:
		return "a string in double quotes"
	case kind == reflect.Bool:
		return "true or false without quotes"
	case kind == reflect.Slice:
		return "a list in square brackets"
	case kind == reflect.Map || kind == reflect.Struct:
		return "an object in braces"
	}

	return "a whole number without quotes"
}

// errorAt returns an error with the line and column of an offset in data.
func errorAt(data []byte, offset int, cause string) error {
	lines := bytes.Split(data[:min(max(offset, 0), len(data))], []byte("\n"))
	return fmt.Errorf("line %d, column %d: %s", len(lines), utf8.RuneCount(lines[len(lines)-1])+1, cause)
}
