package compose

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/lib/textfile"
)

// sourceFile is a parsed Compose file.
type sourceFile struct {
	name    string // as the user can open it
	path    string // from the first file's folder, if the file is included or extended
	text    string
	isEmpty bool       // it has comments at most
	root    *yaml.Node // syntax tree, for line numbers and tags
	// written is the decoded content. dict starts as a copy, in which variables are then substituted.
	written, dict map[string]any
	scope         scope
	included      map[string]any // the services that it includes, while its own are extended

	// respelled holds what the Docker CLI makes of numbers such as 1.10 or 022, by their path joined with slashes.
	respelled map[string]string
}

var (
	errorPrefix  = regexp.MustCompile(`^yaml: (unmarshal errors:\s+)?(line (\d+): )?`)
	falseSpace   = regexp.MustCompile(`^([ -]*(?:[\w.-]+:)?)([\x{a0}\x{2000}-\x{200b}\x{202f}\x{3000}])`)
	leadingTab   = regexp.MustCompile(`^[ -]*\t`)
	markdownLine = regexp.MustCompile("^ *(```|~~~)")
)

// parseFile parses a Compose file. If it is not a YAML mapping, the finding has the place and the cause.
func parseFile(name string, text []byte) (sourceFile, *finding) {
	s := sourceFile{
		name:      name,
		text:      string(text),
		root:      &yaml.Node{},
		respelled: map[string]string{},
	}
	lines := strings.SplitAfter(textfile.Decode(text), "\n")
	fail := func(line int, msg string) (sourceFile, *finding) {
		f := explainSyntax(lines, line, msg)
		f.file, f.fatal = name, true
		return s, &f
	}

	if err := yaml.Unmarshal(text, s.root); err != nil {
		return fail(findBadLine(lines, err), errorPrefix.ReplaceAllString(err.Error(), ""))
	}

	// To YAML, a no-break space is a letter, so a file indented with it may well parse.
	nodes := allNodes(nil, s.root)
	for _, n := range nodes {
		plain := n.Kind == yaml.ScalarNode && n.Style == 0 && n.Line <= len(lines)
		isASCII := utf8.RuneCountInString(n.Value) == len(n.Value) // much faster than the expression
		if plain && !isASCII && falseSpace.MatchString(n.Value) && falseSpace.MatchString(lines[n.Line-1]) {
			return fail(n.Line, "")
		}
	}

	switch top := resolveNode(s.root); {
	case top.IsZero() || top.Tag == "!!null":
		s.isEmpty = true
		s.root = &yaml.Node{Kind: yaml.MappingNode}
	case top.Kind != yaml.MappingNode:
		return fail(top.Line, "top-level object must be a mapping")
	}

	moveJobs(resolveNode(s.root))
	if err := s.decode(nodes); err != nil {
		return fail(reportedLine(err), errorPrefix.ReplaceAllString(err.Error(), ""))
	}

	return s, nil
}

// parseName returns the top-level name of a Compose file, or nil if it has none. It decodes nothing else.
func parseName(text []byte) (any, error) {
	var root yaml.Node
	if err := yaml.Unmarshal(text, &root); err != nil || root.IsZero() {
		return nil, err
	}
	if err := splitLargeMapping(resolveNode(&root)); err != nil {
		return nil, err
	}

	var top struct{ Name yaml.Node }
	if err := root.Decode(&top); err != nil || top.Name.IsZero() {
		return nil, err
	}

	key, value := &yaml.Node{Kind: yaml.ScalarNode, Value: "name"}, resolveNode(&top.Name)
	if value.Kind != yaml.ScalarNode {
		return nil, errors.New("name must be a string")
	}

	entry := sourceFile{root: &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{key, value}}}
	err := entry.decode(allNodes(nil, entry.root))
	return entry.dict["name"], err
}

// reportedLine returns the line number in a parser error, or 0.
func reportedLine(err error) int {
	m := errorPrefix.FindStringSubmatch(err.Error())
	if m == nil {
		return 0
	}
	line, _ := strconv.Atoi(m[3])
	return line
}

// findBadLine returns the line where parsing fails. The parser reports the start of the enclosing mapping instead.
func findBadLine(lines []string, err error) int {
	// A prefix of the file fails with the same error if and only if it contains the mistake.
	i := sort.Search(len(lines), func(i int) bool {
		prefixErr := yaml.Unmarshal([]byte(strings.Join(lines[:i+1], "")), &yaml.Node{})
		return prefixErr != nil && prefixErr.Error() == err.Error()
	})
	if i == len(lines) {
		return reportedLine(err)
	}
	return i + 1
}

// explainSyntax looks for the marks of copying and pasting up to the bad line. Without any, it returns msg.
func explainSyntax(lines []string, bad int, msg string) finding {
	for i, line := range lines[:min(bad, len(lines))] {
		space, tab := falseSpace.FindStringSubmatch(line), leadingTab.FindString(line)
		switch {
		case space != nil:
			r, _ := utf8.DecodeRuneInString(space[2])
			kind := cmp.Or(map[rune]string{'\u00a0': "no-break"}[r], "Unicode")
			text := fmt.Sprintf("a %s space (%U): YAML wants plain spaces", kind, r)
			return finding{line: i + 1, column: len(space[1]) + 1, text: text}
		case tab != "" && i+1 == bad: // an earlier tab is part of a value
			return finding{line: i + 1, column: len(tab), text: "a tab: YAML wants spaces"}
		case markdownLine.MatchString(line) && (line[0] != ' ' || i+1 == bad):
			return finding{line: i + 1, column: 1, text: "a Markdown code fence: keep only the lines inside it"}
		}
	}

	return finding{line: bad, text: msg}
}

// allNodes appends n and its descendants to list, without following aliases.
func allNodes(list []*yaml.Node, n *yaml.Node) []*yaml.Node {
	list = append(list, n)
	for _, c := range n.Content {
		list = allNodes(list, c)
	}
	return list
}

// decode fills s.dict from the nodes of s.root. Keys, dates and the values at [textPath] keep their spelling.
func (s *sourceFile) decode(nodes []*yaml.Node) error {
	for _, n := range nodes {
		for i, c := range n.Content {
			isKey := n.Kind == yaml.MappingNode && i%2 == 0 && c.Kind == yaml.ScalarNode && c.Tag != "!!merge"
			if isKey || c.Tag == "!!timestamp" {
				c.Tag = "!!str"
			}
		}
	}
	for _, n := range nodes {
		if err := splitLargeMapping(n); err != nil {
			return err
		}
	}
	if err := s.root.Decode(&s.dict); err != nil {
		return err
	}

	// Through an alias, one node can be a number in one place and text in another. So decode it both ways.
	for _, n := range nodes {
		if n.Tag == "!!int" || n.Tag == "!!float" || n.Tag == "!!bool" {
			n.Tag = "!!str"
		}
	}

	var spelled map[string]any
	if err := s.root.Decode(&spelled); err != nil {
		return err
	}

	s.restoreText(s.dict, spelled, "")
	s.written = cloneValue(s.dict)
	return nil
}

var (
	// textPath matches the values that are text even if they look like a number or a boolean, such as 1.10 or 022.
	textPath = regexp.MustCompile(`^/[^/]+/[^/]+/(` +
		`(environment|labels|deploy/labels|driver_opts|logging/options|command|entrypoint|healthcheck/test)/.*|` +
		`(pre_start|post_start|pre_stop)/\d+/(user|(command|environment)/.*)|` +
		`build/(args|labels)/.*|user|hostname|content|(secrets|configs)/\d+/[ug]id)$`)
	octalNumber = regexp.MustCompile(`^0o?[0-7]+$`)
)

// restoreText returns typed, in which text values and octal file modes are replaced by those of spelled.
func (s *sourceFile) restoreText(typed, spelled any, path string) any {
	switch typed := typed.(type) {
	case map[string]any:
		entries, _ := spelled.(map[string]any)
		for key, v := range typed {
			typed[key] = s.restoreText(v, entries[key], path+"/"+key)
		}
	case []any:
		elements, _ := spelled.([]any)
		for i, e := range elements {
			typed[i] = s.restoreText(typed[i], e, path+"/"+strconv.Itoa(i))
		}
	case string: // it is as written
	default:
		text, ok := spelled.(string)
		if plain := fmt.Sprint(typed); ok && !strings.EqualFold(plain, text) && textPath.MatchString(path) {
			s.respelled[path[1:]] = plain
		}
		if ok && (textPath.MatchString(path) || strings.HasSuffix(path, "/mode") && octalNumber.MatchString(text)) {
			return text
		}
	}

	return typed
}

// warnRespelled warns about the numbers in file to which the Docker CLI gives another value.
func (a *adapter) warnRespelled(file sourceFile) {
	for joined, plain := range file.respelled {
		path := strings.Split(joined, "/")
		msg := fmt.Sprintf("%s is passed as written, but the Docker CLI passes %s: put the value you mean in quotes",
			strings.Join(path, "."), plain)
		a.record(finding{text: msg}, []sourceFile{file}, path...)
	}
}
