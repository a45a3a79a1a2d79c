package build

import (
	"cmp"
	"encoding/json"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// needs is what a Dockerfile takes from outside. It may list too much, but never too little: if an instruction is not
// understood, the whole context is sent.
type needs struct {
	paths    []pathPattern // of the context
	allPaths bool
	images   []string // also the names of stages
	anyImage bool
	// bases holds what FROM surely names, and stages the names that it gives, in lower case.
	bases, stages []string
	// isOnlyVariable tells for the ID of each mounted secret whether no step gets it as a file.
	isOnlyVariable map[string]bool
	// added holds the sources of the ADD instructions without a checksum. downloads means that one of them is a URL
	// whose content may change.
	added     []string
	downloads bool
	variables map[string]string // those of ENV
}

var (
	directive        = regexp.MustCompile(`^\s*#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(.+?)\s*$`)
	standardFrontend = regexp.MustCompile(`^(docker\.io/)?docker/dockerfile([:@].*)?$`)
	// otherLanguage matches the other beginnings after which BuildKit looks for a frontend.
	otherLanguage = regexp.MustCompile(`^\s*(#!|//|\{)`)
	// remoteSource matches what ADD fetches, and pinnedCommit a Git URL that names a commit.
	remoteSource = regexp.MustCompile(`^((https?|git|ssh)://|[\w.-]+@[\w.-]+:)`)
	pinnedCommit = regexp.MustCompile(`#[0-9a-f]{40}(:|$)`)
)

// readNeeds finds the needs of a Dockerfile that is built with args. The lines of here-documents are read as
// instructions, which can only add needs.
func readNeeds(dockerfile string, args map[string]string) *needs {
	n := &needs{isOnlyVariable: map[string]bool{}, variables: map[string]string{}}
	lines := strings.Split(dockerfile, "\n")

	escape, frontend := `\`, args["BUILDKIT_SYNTAX"]
	n.allPaths = otherLanguage.MatchString(dockerfile)
	for _, line := range lines {
		m := directive.FindStringSubmatch(line)
		if m == nil {
			break
		}

		switch strings.ToLower(m[1]) {
		case "escape":
			escape = m[2]
		case "syntax":
			frontend = cmp.Or(frontend, m[2])
		}
	}

	if frontend != "" {
		n.images = append(n.images, frontend)
		n.allPaths = n.allPaths || !standardFrontend.MatchString(frontend)
	}

	n.anyImage = n.allPaths
	defaults := map[string]string{}
	for _, instruction := range joinLines(lines, escape) {
		n.addInstruction(instruction, defaults)
	}

	n.expandImages(args, defaults)
	n.downloads = slices.ContainsFunc(n.added, func(word string) bool {
		url := expandWord(word, args, defaults, n.variables)
		return remoteSource.MatchString(url) && !pinnedCommit.MatchString(url)
	})
	return n
}

// joinLines returns the instructions, each on one line.
func joinLines(lines []string, escape string) (instructions []string) {
	var joined strings.Builder
	for _, line := range lines {
		if trimmed := strings.TrimSpace(line); trimmed == "" || trimmed[0] == '#' {
			continue
		}

		line, continues := strings.CutSuffix(strings.TrimRight(line, " \t\r"), escape)
		continues = continues && !strings.HasSuffix(line, escape) // two stand for themselves
		joined.WriteString(line)
		if !continues {
			instructions = append(instructions, joined.String())
			joined.Reset()
		}
	}

	return append(instructions, joined.String())
}

// addInstruction adds the needs of one instruction, or the defaults of its arguments.
func (n *needs) addInstruction(instruction string, defaults map[string]string) {
	words := strings.Fields(instruction)
	if len(words) > 0 && strings.EqualFold(words[0], "ONBUILD") {
		words = words[1:]
	}
	if len(words) < 2 {
		return
	}

	name, flags, operands := strings.ToUpper(words[0]), words[1:], words[1:]
	for len(operands) > 0 && strings.HasPrefix(operands[0], "--") {
		operands = operands[1:]
	}
	flags = flags[:len(flags)-len(operands)]

	switch name {
	case "ARG":
		for _, operand := range operands {
			if arg, value, ok := strings.Cut(operand, "="); ok && defaults[arg] == "" {
				defaults[arg] = strings.Trim(value, `"'`)
			}
		}
	case "ENV":
		n.addVariables(operands)
	case "FROM":
		n.images = append(n.images, operands[:min(1, len(operands))]...)
		n.addStage(operands)
	case "COPY", "ADD":
		sources := n.addCopy(instruction, flags, operands)
		isChecksum := func(flag string) bool { return strings.HasPrefix(flag, "--checksum") }
		hasChecksum := slices.ContainsFunc(flags, isChecksum)
		if name == "ADD" && !hasChecksum {
			n.added = append(n.added, sources...)
		}
	case "RUN":
		for _, flag := range flags {
			n.addRunFlag(flag)
		}
	}
}

// addStage notes a FROM. A line of a here-document, as of Python or SQL, may begin with that word too.
func (n *needs) addStage(operands []string) {
	switch {
	case len(operands) == 1 && !slices.Contains(n.stages, strings.ToLower(operands[0])):
		n.bases = append(n.bases, operands[0])
	case len(operands) == 3 && strings.EqualFold(operands[1], "AS"):
		n.addStage(operands[:1])
		n.stages = append(n.stages, strings.ToLower(operands[2]))
	}
}

// special holds the characters by which a word may stand for another.
const special = "$\"'\\`"

// addCopy adds the needs of a COPY or ADD, and returns its sources unless they are an image's.
func (n *needs) addCopy(instruction string, flags, operands []string) (sources []string) {
	for _, flag := range flags {
		if image, ok := strings.CutPrefix(flag, "--from="); ok && image != "" {
			n.images = append(n.images, image)
			return nil
		}
	}

	if len(operands) > 0 && strings.HasPrefix(operands[0], "[") {
		var list []string
		err := json.Unmarshal([]byte(instruction[strings.Index(instruction, "["):]), &list)
		n.allPaths = n.allPaths || err != nil
		operands = list
	}

	for _, operand := range operands[:max(0, len(operands)-1)] {
		if !strings.HasPrefix(operand, "<<") {
			n.addPath(operand)
			sources = append(sources, operand)
		}
	}
	return sources
}

// addVariables notes the operands of an ENV, which are NAME=VALUE... or NAME VALUE.
func (n *needs) addVariables(operands []string) {
	if len(operands) == 2 && !strings.Contains(operands[0], "=") {
		operands = []string{operands[0] + "=" + operands[1]}
	}
	for _, operand := range operands {
		if name, value, ok := strings.Cut(operand, "="); ok {
			n.variables[name] = strings.Trim(value, `"'`)
		}
	}
}

// maxExpansions is the depth to which expandWord follows variables, and maxWordSize the bytes that it keeps.
const (
	maxExpansions = 3
	maxWordSize   = 1024
)

// expandWord removes a word's quotes, and replaces each variable with its first value in the scopes, or its default.
func expandWord(word string, scopes ...map[string]string) string {
	shorten := func(text string) string { return text[:min(len(text), maxWordSize)] }
	for range maxExpansions {
		word = os.Expand(shorten(word), func(reference string) string {
			name, fallback, _ := strings.Cut(reference, ":-")
			for _, scope := range scopes {
				if scope[name] != "" {
					return shorten(scope[name])
				}
			}
			return fallback
		})
	}
	return strings.Trim(word, `"'`)
}

// addRunFlag adds the needs of a --mount, which by default binds the whole context.
func (n *needs) addRunFlag(flag string) {
	if strings.ContainsAny(flag, `"'`) || flag == "--mount" {
		n.allPaths, n.anyImage = true, true
	}

	mount, ok := strings.CutPrefix(flag, "--mount=")
	if !ok {
		return
	}

	fields := map[string]string{}
	for field := range strings.SplitSeq(mount, ",") {
		key, value, _ := strings.Cut(field, "=")
		fields[strings.ToLower(key)] = value
	}

	switch kind := strings.ToLower(fields["type"]); {
	case fields["from"] != "":
		n.images = append(n.images, fields["from"])
	case kind == "secret":
		file := cmp.Or(fields["target"], fields["dst"], fields["destination"])
		id := cmp.Or(fields["source"], fields["src"], fields["id"], path.Base(file))
		was, isKnown := n.isOnlyVariable[id]
		n.isOnlyVariable[id] = (was || !isKnown) && fields["env"] != "" && file == ""
	case kind != "cache" && kind != "tmpfs" && kind != "ssh":
		n.addPath(cmp.Or(fields["source"], fields["src"]))
	}
}

func (n *needs) addPath(word string) {
	clean := path.Clean("/" + word)[1:]
	if clean == "" || strings.ContainsAny(word, special) {
		n.allPaths = true
		return
	}

	n.paths = append(n.paths, strings.Split(clean, "/"))
}

// expandImages puts the values of arguments into the names of the images.
func (n *needs) expandImages(args, defaults map[string]string) {
	valueOf := func(name string) string { return cmp.Or(args[name], defaults[name], "$") }
	for i, base := range n.bases {
		n.bases[i] = os.Expand(base, valueOf)
	}

	for i, image := range n.images {
		n.images[i] = os.Expand(image, valueOf)
		n.anyImage = n.anyImage || strings.ContainsAny(n.images[i], special)
	}
}

// pathPattern is a path with wildcards, split at its slashes.
type pathPattern []string

// overlaps reports whether the pattern could match a path, one of its folders, or something below it.
func (p pathPattern) overlaps(parts []string) bool {
	for i, part := range parts[:min(len(parts), len(p))] {
		if strings.Contains(p[i], "**") {
			return true
		}
		if ok, err := path.Match(p[i], part); !ok && err == nil && p[i] != part {
			return false
		}
	}

	return true
}
