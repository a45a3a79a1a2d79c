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

// listIndex matches the position in a list, which a field's path has. The line and column say the same.
var listIndex = regexp.MustCompile(`\.\d+\b`)

// explainJSONError returns the position and cause of an error from decoding data as a Config.
func explainJSONError(data []byte, err error) error {
	var syntax *json.SyntaxError
	if errors.As(err, &syntax) {
		return errorAt(data, int(syntax.Offset)-1, syntax.Error())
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
