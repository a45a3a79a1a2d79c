package console

import (
	"bytes"
	"slices"
)

// mergePatch returns the JSON merge patch (RFC 7386) that turns from into to. Null and absent members count as equal.
// Both must be empty or come from json.Marshal: validating them again would be half the cost of a stream.
func mergePatch(from, to []byte) []byte {
	if !bytes.HasPrefix(from, []byte("{")) || !bytes.HasPrefix(to, []byte("{")) {
		return to
	}

	old := splitObject(from)
	var members [][]byte
	for name, value := range splitObject(to) {
		if !bytes.Equal(old[name], value) {
			members = append(members, append([]byte(name+":"), mergePatch(old[name], value)...))
		}
		delete(old, name)
	}
	for name := range old {
		members = append(members, []byte(name+":null"))
	}

	return slices.Concat([]byte("{"), bytes.Join(members, []byte(",")), []byte("}"))
}

// splitObject returns the values of a valid, compact JSON object by their quoted names.
func splitObject(object []byte) map[string][]byte {
	members := map[string][]byte{}
	for rest := object[1:]; len(rest) > 1; {
		var name, value []byte
		name, rest = cutValue(rest)
		value, rest = cutValue(rest)
		members[string(name)] = value
	}
	return members
}

// cutValue cuts text around the colon, comma or brace that follows its first value.
func cutValue(text []byte) (value, rest []byte) {
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case depth == 0 && (c == ':' || c == ',' || c == '}'):
			return text[:i], text[i+1:]
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth--
		}
	}
	return text, nil
}
