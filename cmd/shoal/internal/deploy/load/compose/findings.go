package compose

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/types"

	libtext "shoal.dev/shoal/internal/lib/text"
)

// These limit the work spent on invalid files. Each failure and each probe loads the files again.
const (
	maxFailures = 20
	maxProbes   = 300
)

// finding is an error or warning about a Compose file.
type finding struct {
	file         string
	line, column int // 0 if unknown
	text         string
	fatal        bool
	variable     string // the name of a variable that lacks a value
	about        object
}

func (f finding) String() string {
	where, severity := f.file, "warning"
	for _, n := range []int{f.line, f.column} {
		if n > 0 {
			where += ":" + strconv.Itoa(n)
		}
	}
	if f.fatal {
		severity = "error"
	}
	return where + ": " + severity + ": " + f.text
}

// report writes the warnings to w and returns the errors.
func report(found []finding, w io.Writer) error {
	var errs []error
	for _, f := range found {
		if f.fatal {
			errs = append(errs, errors.New(f.String()))
		} else {
			fmt.Fprintln(w, f)
		}
	}
	return errors.Join(errs...)
}

// keyOfService matches what follows the service's name in a warning about a key, or about an element of it.
var keyOfService = regexp.MustCompile(`^(?:\.depends_on\.[^. ]+)?(\.\w+)(?:\.\d+)?(.*)$`)

// groupWarnings keeps the first of the warnings that differ only in their place, and names the other services in it.
func groupWarnings(found []finding) (kept []finding) {
	first, services := map[string]int{}, map[string][]string{}
	for _, f := range found {
		service := f.about.name
		rest, isOfService := strings.CutPrefix(f.text, "services."+service)
		m := keyOfService.FindStringSubmatch(rest)
		if f.fatal || !isOfService || m == nil {
			kept = append(kept, f)
			continue
		}

		kind := m[1] + m[2]
		if services[kind] == nil {
			first[kind], kept = len(kept), append(kept, f)
		}
		if !slices.Contains(services[kind], service) {
			services[kind] = append(services[kind], service)
		}
	}

	for kind, names := range services {
		if len(names) > 1 {
			kept[first[kind]].text += " (also in " + libtext.ListSome(names[1:], 3) + ")"
		}
	}
	return kept
}

// sortedFindings returns the findings by file and line, without repetitions.
func (a *adapter) sortedFindings() []finding {
	slices.SortFunc(a.findings, func(x, y finding) int {
		byFile := cmp.Compare(slices.Index(a.Files, x.file), slices.Index(a.Files, y.file))
		return cmp.Or(byFile, cmp.Compare(x.file, y.file), cmp.Compare(x.line, y.line), cmp.Compare(x.text, y.text))
	})
	return slices.CompactFunc(a.findings, func(x, y finding) bool { return x.String() == y.String() })
}

// refuse records an error about the key at path, which is relative to "services".
func (a *adapter) refuse(text string, path ...string) {
	a.record(finding{text: text, fatal: true}, a.sources, append([]string{"services"}, path...)...)
}

// warn records a warning about the key at path, which is relative to "services".
func (a *adapter) warn(text string, path ...string) {
	a.record(finding{text: text}, a.sources, append([]string{"services"}, path...)...)
}

// record adds f at the place of path in the files.
func (a *adapter) record(f finding, files []sourceFile, path ...string) {
	at := a.locate(files, path)
	f.file, f.line = at.File, at.Line
	f.about = objectAt(path)
	a.findings = append(a.findings, f)
}

// locate returns the longest prefix of path that exists in one of the files. On a tie, the later file wins,
// unless its key is empty.
func (a *adapter) locate(files []sourceFile, path []string) Position {
	if len(files) > 1 {
		files, path = a.traceElement(files, path)
	}

	at := Position{File: files[len(files)-1].name}
	depth := 0
	for _, s := range files {
		node := s.root
		for i, key := range path {
			k, v := a.entries.find(node, key)
			if v == nil {
				break
			}

			node = v
			if i > depth || i == depth && (at.Line == 0 || resolveNode(v).Tag != "!!null") {
				at, depth = Position{s.name, k.Line}, i
			}
		}
	}

	return at
}

// traceElement translates a path through a merged list to the file, and the path there, that its element comes from.
// It returns other paths as they are.
func (a *adapter) traceElement(files []sourceFile, path []string) ([]sourceFile, []string) {
	for i := 1; i < len(path); i++ {
		listIn := func(doc map[string]any) any { return mappingAt(doc, path[:i-1]...)[path[i-1]] }
		list, _ := listIn(a.resolved).([]any)
		index, err := strconv.Atoi(path[i])
		if err != nil || index < 0 || index >= len(list) {
			continue
		}

		key, _, _ := strings.Cut(fmt.Sprint(list[index]), "=") // the merge turns mappings into such lines
		for j, s := range slices.Backward(files) {
			own := tidy(cloneValue(listIn(s.dict)), "/"+strings.Join(path[:i], "/"))
			at := slices.IndexFunc(asList(own), func(e any) bool { return reflect.DeepEqual(e, list[index]) })
			if at >= 0 {
				return files[j : j+1], slices.Concat(path[:i], []string{strconv.Itoa(at)}, path[i+1:])
			}
			if _, ok := mappingOf(own)[key]; ok {
				return files[j : j+1], slices.Concat(path[:i], []string{key})
			}
		}
	}

	return files, path
}

// failure is an error of docker/cli or of the swarm's validation, neither of which knows about lines.
type failure struct {
	err           error
	section, name string       // the object at fault; name is empty if it is the whole section
	retry         func() error // repeats the failed step on the files as they are now; may be nil
}

// collectFailures loads the adapted files and calls check with the result. Both stop at their first failure, so it
// records that, removes its cause from the files and starts over.
func (a *adapter) collectFailures(check func(*types.Config) *failure) {
	if len(a.files) == 0 {
		return // the findings say why
	}

	for failures := 0; failures < maxFailures; {
		var f *failure
		if cfg, err := a.loadConfig(); err != nil {
			f = a.isolateFailure(err)
		} else {
			f = check(cfg)
		}
		if f == nil {
			return
		}

		path := a.findCause(f)
		text := strings.Join(strings.Fields(decodePrefix.ReplaceAllString(f.err.Error(), "")), " ")
		a.record(finding{text: text, fatal: true}, a.sources, append([]string{f.section, f.name}, path...)...)
		if f.name == "" {
			return
		}

		if f.section == "services" && a.isDeferred(object{f.section, f.name}) {
			a.disabled[f.name] = nil
			a.removeCause(f, nil) // the whole service, so that it fails only once
			continue
		}

		failures++
		a.removeCause(f, path)
	}
}

// isolateFailure finds the object behind a loader error by loading each one alone.
func (a *adapter) isolateFailure(err error) *failure {
	for _, file := range a.files {
		try := func(section, name string, content any) *failure {
			f := &failure{section: section, name: name}
			f.retry = func() error {
				_, err := a.runLoader(map[string]any{section: content})
				return err
			}
			f.err = f.retry()
			return f
		}

		for _, section := range slices.Sorted(maps.Keys(file)) {
			whole := try(section, "", file[section])
			if whole.err == nil {
				continue
			}
			if section != "services" && !slices.Contains(objectSections, section) {
				return whole
			}

			objects := mappingAt(file, section)
			for _, name := range slices.Sorted(maps.Keys(objects)) {
				if f := try(section, name, map[string]any{name: objects[name]}); f.err != nil {
					return f
				}
			}

			return whole
		}
	}

	return &failure{err: err}
}

var (
	extraKey     = regexp.MustCompile(`additional propert\w+ '([^']+)'`)
	decodePrefix = regexp.MustCompile(`decoding failed due to the following error\(s\):`)
)

// findCause returns the path, within the failed object, of the value that causes the failure.
func (a *adapter) findCause(f *failure) []string {
	text := f.err.Error()
	inText := regexp.MustCompile(regexp.QuoteMeta(f.section+"."+strings.ToValidUTF8(f.name, "")) + `(\.[^ :\[]+)?:`)
	if m := inText.FindStringSubmatch(text); m != nil {
		path := strings.Split(m[1], ".")[1:]
		if extra := extraKey.FindStringSubmatch(text); extra != nil {
			path = append(path, extra[1])
		}

		return path
	}

	switch {
	case errors.Is(f.err, errImage):
		return []string{"image"}
	case errors.Is(f.err, errPortInUse):
		return []string{"ports"}
	case f.retry == nil: // a secret or config
		return []string{"file"}
	}

	cured := func() bool {
		a.probes++
		if a.probes > maxProbes {
			return false
		}

		err := f.retry()
		return err == nil || err.Error() != text && !errors.Is(err, errImage)
	}
	for _, file := range slices.Backward(a.files) {
		if path := probe(mappingAt(file, f.section, f.name), cured); path != nil {
			return path
		}
	}

	return nil
}

// probe returns the path of the innermost entry of m without which cured reports true, or nil. It restores m.
func probe(m map[string]any, cured func() bool) []string {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		value := m[key]
		delete(m, key)
		found := cured()
		m[key] = value
		if !found {
			continue
		}

		list, _ := value.([]any)
		for i := range slices.Backward(list) {
			m[key] = list[:i]
			found := cured()
			m[key] = value
			if found {
				return []string{key, strconv.Itoa(i)}
			}
		}

		return append([]string{key}, probe(mappingAt(m, key), cured)...)
	}

	return nil
}

// removeCause takes the cause of a failure out of the files, in a way that causes no further error.
func (a *adapter) removeCause(f *failure, path []string) {
	for _, file := range a.files {
		objects := mappingAt(file, f.section)
		_, defined := objects[f.name]
		switch {
		case !defined:
		case f.section != "services":
			objects[f.name] = map[string]any{"external": true}
		case len(path) == 0 || path[0] == "image":
			delete(objects, f.name)
		case len(path) > 1 && path[0] == "deploy":
			delete(mappingAt(objects, f.name, "deploy"), path[1])
		default:
			delete(mappingAt(objects, f.name), path[0])
		}
	}
}

// mappingAt returns the mapping at path under m, or nil if there is none.
func mappingAt(m map[string]any, path ...string) map[string]any {
	for _, key := range path {
		m, _ = m[key].(map[string]any)
	}
	return m
}
