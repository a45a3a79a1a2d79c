package compose

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// This file keeps the variables that an operator has stored from reaching into the computer that deploys. It resolves
// the files with and without them, so the way by which a value arrives does not matter.
// See docs/internals/design/authorization.md.

// hostAccess is something that a deploy takes from this host, beyond the project's folder.
type hostAccess struct {
	what  string // such as "the file /etc/passwd"; it shows no value of a command
	value string
}

// refuseUnacceptedAccess records an error if an unaccepted variable chooses a [hostAccess], and reports whether it has.
func (a *adapter) refuseUnacceptedAccess() bool {
	unaccepted := a.Stored.Unaccepted
	if len(unaccepted) == 0 || a.bundle != nil {
		return false
	}

	chosen := a.listHostAccess(nil)
	if len(chosen) == 0 {
		return false
	}

	written := a.listHostAccess(unaccepted)
	i := slices.IndexFunc(chosen, func(access hostAccess) bool { return !slices.Contains(written, access) })
	if i < 0 {
		return false
	}

	// The cause is the first variable without which, and those before it, the access is gone.
	count := 1
	for count < len(unaccepted) && slices.Contains(a.listHostAccess(unaccepted[:count]), chosen[i]) {
		count++
	}

	cause := unaccepted[count-1]
	text := fmt.Sprintf("an operator's variable may not choose %s:\n  %s", chosen[i].what, cause.Describe("STACK"))
	a.findings = append(a.findings, finding{file: a.Files[0], text: text, fatal: true})
	return true
}

// listHostAccess resolves the files anew, as if the operators had not made these changes.
func (a *adapter) listHostAccess(undone cluster.Unaccepted) []hostAccess {
	shaped := a.listShapedBy(undone)
	opts := a.withoutVariables(shaped)
	for _, v := range undone {
		if v.IsRemoved { // its value is gone, and any other shows what depends on it
			opts.Stored.Variables = append(opts.Stored.Variables, cluster.Variable{VariableID: v.VariableID, Value: "?"})
		}
	}

	trial := newAdapter(opts, a.dir)
	trial.given = a.given
	if a.search != nil && slices.ContainsFunc(shaped, namesFiles) {
		trial = a.readUsualFiles(opts)
	}
	if trial == nil {
		return nil
	}

	trial.readDotEnv()
	trial.resolve()
	trial.applyProfiles()
	trial.convertFolderVolumes()

	list := accessList{adapter: trial}
	list.addProject(trial.files[0])
	return list.found
}

// withoutVariables returns the options for a trial that lacks some of the stored variables.
func (a *adapter) withoutVariables(ids []cluster.VariableID) Options {
	opts := a.Options
	opts.OnRead, opts.SkipInterpolation = nil, false
	opts.Stored.Variables = slices.DeleteFunc(slices.Clone(opts.Stored.Variables), func(v cluster.Variable) bool {
		return slices.Contains(ids, v.VariableID)
	})
	return opts
}

// namesFiles reports whether a stored variable has a part in choosing the Compose files.
func namesFiles(id cluster.VariableID) bool {
	return id.File == cluster.DotEnv && (id.Name == envFile || id.Name == envPathSeparator)
}

// readUsualFiles returns an adapter with the files that a stored COMPOSE_FILE has replaced. It returns nil if they are
// unreadable or unknown, as after the removal of an admin's list. No access then counts as the project's own choice.
func (a *adapter) readUsualFiles(opts Options) *adapter {
	usual := newAdapter(opts, "")
	usual.Files = a.search.found
	for _, name := range usual.Files {
		text, err := usual.readFile(name)
		file, malformed := parseFile(name, text)
		if err != nil || malformed != nil {
			return nil
		}
		usual.given = append(usual.given, file)
	}
	if len(usual.given) == 0 {
		return nil
	}

	usual.dir, _ = filepath.Abs(filepath.Dir(usual.Files[0])) // readFiles has found the working directory
	return usual
}

// listShapedBy returns the variables of some changes, and the stored variables that refer to them.
func (a *adapter) listShapedBy(changes cluster.Unaccepted) (ids []cluster.VariableID) {
	for _, v := range changes {
		ids = append(ids, v.VariableID)
	}
	return a.Stored.WithReferrers(ids)
}

// accessList collects the [hostAccess] of a resolved document. The document is not validated yet.
type accessList struct {
	*adapter
	found []hostAccess
}

func (l *accessList) addProject(doc map[string]any) {
	for _, file := range l.referenced {
		l.addPath(file.path)
	}
	for _, file := range slices.Sorted(maps.Keys(l.inputs.entries)) { // those of included projects
		l.addPath(file)
	}

	for _, section := range []string{"secrets", "configs"} {
		for _, name := range slices.Sorted(maps.Keys(mappingAt(doc, section))) {
			object := mappingAt(doc, section, name)
			l.addPath(object["file"])
			l.addShellVariable(object["environment"])
			if command := object[commandKey]; command != nil {
				dir := l.projectDirOf(l.positionOf(section, name, commandKey))
				l.found = append(l.found, hostAccess{"the command of secret " + name, fmt.Sprintf("%q %q", dir, command)})
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(mappingAt(doc, "services"))) {
		l.addService(mappingAt(doc, "services", name))
	}
}

func (l *accessList) addService(service map[string]any) {
	for _, entry := range slices.Concat(asList(service["env_file"]), asList(service["label_file"])) {
		l.addPath(entry)
		l.addPath(mappingOf(entry)["path"])
	}
	for _, entry := range asList(service["environment"]) {
		l.addShellVariable(entry)
	}

	for _, option := range asList(service["security_opt"]) {
		if rest, ok := strings.CutPrefix(fmt.Sprint(option), "seccomp"); ok && rest != "" {
			l.addPath(rest[1:]) // after = or :
		}
	}

	// Any other source is a path on a node, which the swarm judges.
	for _, entry := range asList(service["volumes"]) {
		if v := parseMount(entry); v.Type == "bind" && (isRelative(v.Source) || slices.Contains(l.pwdSources, v.Source)) {
			l.addPath(v.Source)
		}
	}

	if service["build"] != nil {
		l.addPath(service["build"])
		l.addBuild(mappingOf(service["build"]))
	}
}

func (l *accessList) addBuild(build map[string]any) {
	context, _ := build["context"].(string)
	l.addPath(context)
	if dockerfile, ok := build["dockerfile"].(string); ok && isRelative(dockerfile) {
		l.addPath(filepath.Join(context, dockerfile))
	} else {
		l.addPath(dockerfile)
	}

	for _, entry := range asList(build["args"]) {
		l.addShellVariable(entry)
	}

	contexts := mappingAt(build, "additional_contexts")
	for _, name := range slices.Sorted(maps.Keys(contexts)) {
		l.addPath(contexts[name])
	}
	for _, entry := range asList(build["additional_contexts"]) {
		if line, ok := entry.(string); ok {
			_, path, _ := strings.Cut(line, "=")
			l.addPath(path)
		}
	}
}

// addPath adds a value if it is a path that leads out of the project's folder.
func (l *accessList) addPath(value any) {
	path, _ := value.(string)
	if path == "" || path == os.DevNull {
		return
	}

	if rest, isInHome := strings.CutPrefix(path, "~"); isInHome {
		home, _ := l.lookup("HOME")
		path = filepath.Join(cmp.Or(home, "/"), rest)
	}

	path = followLinks(l.hostPath(path))
	if inside, err := filepath.Rel(followLinks(l.dir), path); err != nil || !filepath.IsLocal(inside) {
		l.found = append(l.found, hostAccess{what: fmt.Sprintf("%q, which is outside the project", path)})
	}
}

// addShellVariable adds a value if it is the name of a variable that the deploy would copy from its own environment.
func (l *accessList) addShellVariable(value any) {
	name, _ := value.(string)
	if _, isSet := l.Env[name]; isSet {
		l.found = append(l.found, hostAccess{what: "the variable " + name + " of your shell"})
	}
}

// followLinks returns the path that opening path would reach. One that does not exist is only cleaned.
func followLinks(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(followLinks(parent), filepath.Base(path))
	}
	return path
}
