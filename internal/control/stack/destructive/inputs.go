package destructive

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
)

// compareOrigins finds an unrelated project that has the stack's name.
func compareOrigins(before, after *cluster.Inputs) []Change {
	if before == nil || after == nil || !before.Origin.IsOtherThan(after.Origin) {
		return nil
	}

	return []Change{{
		Code: check.OtherOrigin,
		Kind: shoalapi.AllowOrigin,
		Text: fmt.Sprintf("the stack was deployed from %s, and would be replaced by the project in %s",
			before.Origin.Describe(), after.Origin.Describe()),
		Advice: "give this project its own name with `name:` or -p",
	}}
}

// OmittedFiles returns the finding for a deploy that leaves out these Compose files of the last deploy, if there are
// any. Typically the user has forgotten -f, and is about to deploy the file for development.
func OmittedFiles(paths []string) []Change {
	return appendForNames(nil, paths, Change{
		Code:   check.OtherFiles,
		Kind:   shoalapi.AllowOrigin,
		Text:   "unlike the last deploy, this one does not read ",
		Advice: "name the same Compose files as last time",
	})
}

// AddedFiles returns the finding for a deploy whose search has found these override files, which the last deploy left
// out by naming its files. They typically hold the settings for development.
func AddedFiles(paths []string) []Change {
	return appendForNames(nil, paths, Change{
		Code:   check.OtherFiles,
		Kind:   shoalapi.AllowOrigin,
		Text:   "unlike the last deploy, this one also reads ",
		Advice: "name the files that you mean with -f",
	})
}

// MissingFiles returns the finding for a deploy whose clone lacks these deployed files because Git ignores them.
func MissingFiles(paths []string) []Change {
	return appendForNames(nil, paths, Change{
		Code:   check.MissingFiles,
		Kind:   shoalapi.AllowInputs,
		Text:   "the services lose deployed files that Git ignores and this clone lacks: ",
		Advice: "get them from the clone of the last deploy, or copy them out of a running container",
	})
}

func compareInputs(before, after *inventory) (found []Change) {
	if after.Inputs == nil {
		return nil
	}
	if before.Inputs != nil {
		found = slices.Concat(findUnsetVariables(before.Inputs, after.Inputs),
			findFallbackToDotEnv(before.Inputs, after.Inputs), compareServiceEnvFiles(before, after))
	}
	found = append(found, findLocalAdditions(before, after)...)

	var overridden []string
	for _, v := range after.Inputs.Variables {
		if v.OverridesStored {
			overridden = append(overridden, v.Name)
		}
	}
	return appendForNames(found, overridden, Change{
		Code:   check.OtherValues,
		Kind:   shoalapi.AllowInputs,
		Text:   "the shell or --env-file overrides what the swarm stores for ",
		Advice: "unset the local value, or store it with 'shoal env set'",
		Action: shoalapi.ActionStoreVariables,
	})
}

// findLocalAdditions finds the variables that the deployer's copy of an env file adds to what the swarm stores for that
// file. The copy may be one for development. What the last deploy has taken from its copy too does not count.
func findLocalAdditions(before, after *inventory) (found []Change) {
	isLastDeployUnknown := before.Inputs == nil && len(before.services) > 0
	if after.IsFromGit || isLastDeployUnknown {
		return nil
	}

	had, has := listLocalNames(cmp.Or(before.Inputs, &cluster.Inputs{})), listLocalNames(after.Inputs)
	stored := cluster.VariableSet{Variables: after.Stored}
	for _, file := range sortedKeys(has) {
		if !slices.ContainsFunc(after.Stored, func(v cluster.Variable) bool { return v.File == file }) {
			continue
		}

		added := slices.DeleteFunc(strlist.AddSorted(has[file]), func(name string) bool {
			_, isStored := stored.Find(cluster.VariableID{File: file, Name: name})
			return isStored || slices.Contains(had[file], name)
		})
		found = appendForNames(found, added, Change{
			Code:   check.OtherValues,
			Kind:   shoalapi.AllowInputs,
			Text:   "the swarm stores " + file + ", and your copy of that file adds ",
			Advice: "move your copy away, or store each value that belongs here with 'shoal env set'",
			Action: shoalapi.ActionStoreVariables,
		})
	}
	return found
}

// listLocalNames returns the names that a deploy may have taken from env files, by file. It leaves out the files of
// --env-file, which the user has chosen for this deploy.
func listLocalNames(inputs *cluster.Inputs) map[string][]string {
	names := map[string][]string{}
	var forPlaceholders []string
	for _, f := range inputs.EnvFiles {
		names[f.Path] = append(names[f.Path], f.Names...)
		if !f.IsForServices {
			forPlaceholders = append(forPlaceholders, f.Path)
		}
	}

	for _, v := range inputs.Variables {
		if v.Source == cluster.InputFromFile && slices.Equal(forPlaceholders, []string{cluster.DotEnv}) {
			names[cluster.DotEnv] = append(names[cluster.DotEnv], v.Name)
		}
	}
	return names
}

// appendForNames appends the finding with the names at the end of its text, if there are any.
func appendForNames(found []Change, names []string, change Change) []Change {
	if len(names) == 0 {
		return found
	}

	change.Text += text.ListSome(names, maxNames)
	return append(found, change)
}

// findUnsetVariables finds the variables that had values, are still used, and are no longer set anywhere.
func findUnsetVariables(before, after *cluster.Inputs) (found []Change) {
	sources := map[string]cluster.InputSource{}
	for _, v := range before.Variables {
		if !v.IsEmpty {
			sources[v.Name] = v.Source
		}
	}

	missingFile := findMissingFile(before, after)
	var ofMissingFile, emptied, defaulted []string
	for _, v := range after.Variables {
		switch {
		case v.Source != cluster.InputUnset, sources[v.Name] == cluster.InputUnset:
		case missingFile != "" && sources[v.Name] == cluster.InputFromFile:
			ofMissingFile = append(ofMissingFile, v.Name)
		case v.HasDefault:
			defaulted = append(defaulted, v.Name)
		default:
			emptied = append(emptied, v.Name)
		}
	}

	const setAgain = "set the value again, or store it with 'shoal env set'"
	found = appendForNames(found, ofMissingFile, Change{
		Code:   check.EmptiedValues,
		Kind:   shoalapi.AllowEmptyValues,
		Text:   missingFile + " is missing, from which the last deploy took ",
		Advice: "restore the file, or store it in the swarm with 'shoal env import'",
		Action: shoalapi.ActionStoreVariables,
	})
	found = appendForNames(found, emptied, Change{
		Code:   check.EmptiedValues,
		Kind:   shoalapi.AllowEmptyValues,
		Text:   "unlike the last deploy, this one has no value for ",
		Advice: setAgain,
		Action: shoalapi.ActionStoreVariables,
	})
	return appendForNames(found, defaulted, Change{
		Code:   check.OtherValues,
		Kind:   shoalapi.AllowInputs,
		Text:   "the Compose file's default replaces the deployed value of ",
		Advice: setAgain,
		Action: shoalapi.ActionStoreVariables,
	})
}

// findFallbackToDotEnv finds the variables that come from .env alone, although the last deploy has read other files.
// Typically the user has forgotten --env-file, and .env has the values for development.
func findFallbackToDotEnv(before, after *cluster.Inputs) []Change {
	isDotEnv := func(path string) bool { return path == cluster.DotEnv }
	omitted := slices.DeleteFunc(ListPlaceholderFiles(before), isDotEnv)
	if len(omitted) == 0 || !slices.Equal(ListPlaceholderFiles(after), []string{cluster.DotEnv}) {
		return nil
	}

	var names []string
	for _, v := range after.Variables {
		if v.Source == cluster.InputFromFile {
			names = append(names, v.Name)
		}
	}
	return appendForNames(nil, names, Change{
		Code: check.OtherValues,
		Kind: shoalapi.AllowInputs,
		Text: "unlike the last deploy, this one does not read " + text.ListSome(omitted, maxNames) +
			", and takes from .env the values of ",
		Advice: "repeat the last deploy's --env-file, or store the values with 'shoal env set'",
		Action: shoalapi.ActionStoreVariables,
	})
}

// ListPlaceholderFiles returns the paths of the env files that supply values for interpolation.
func ListPlaceholderFiles(inputs *cluster.Inputs) (paths []string) {
	for _, f := range inputs.EnvFiles {
		if !f.IsForServices {
			paths = append(paths, f.Path)
		}
	}
	return paths
}

// findMissingFile returns a file for interpolation that is no longer read, and that no other replaces, or "".
func findMissingFile(before, after *cluster.Inputs) string {
	had, has := ListPlaceholderFiles(before), ListPlaceholderFiles(after)
	for _, path := range had {
		if len(has) < len(had) && !slices.Contains(has, path) {
			return path
		}
	}
	return ""
}

// compareServiceEnvFiles finds the variables that a service loses because its env_file no longer has them. An entry
// that has left the Compose file was removed on purpose.
func compareServiceEnvFiles(before, after *inventory) (found []Change) {
	dropped := map[string]bool{}
	for _, old := range before.services {
		if s := after.find(old.name); s != nil {
			has := s.environment()
			for name, value := range old.environment() {
				if _, isSet := has[name]; !isSet && value != "" {
					dropped[name] = true
				}
			}
		}
	}

	for _, old := range before.Inputs.EnvFiles {
		isSame := func(f cluster.InputFile) bool { return f.IsForServices && f.Path == old.Path }
		i := slices.IndexFunc(after.Inputs.EnvFiles, isSame)
		if i < 0 {
			continue
		}

		gone := slices.DeleteFunc(slices.Clone(old.Names), func(name string) bool {
			return !dropped[name] || slices.Contains(after.Inputs.EnvFiles[i].Names, name)
		})
		found = appendForNames(found, gone, Change{
			Code:   check.OtherValues,
			Kind:   shoalapi.AllowInputs,
			Text:   "the env file " + old.Path + " no longer sets ",
			Advice: "get the current file, or store it in the swarm with 'shoal env import'",
			Action: shoalapi.ActionStoreVariables,
		})
	}
	return found
}

// findEmptiedValues finds the environment variables that become empty. It compares only the specs, so it also covers
// stacks without recorded inputs, and a CI system that turns a missing secret into an empty string.
func findEmptiedValues(before, after *inventory) (found []Change) {
	for _, old := range before.services {
		s := after.find(old.name)
		if s == nil {
			continue
		}

		had, has := old.environment(), s.environment()
		emptied := slices.DeleteFunc(sortedKeys(has), func(name string) bool { return has[name] != "" || had[name] == "" })
		found = appendForNames(found, emptied, Change{
			Code:   check.EmptiedValues,
			Kind:   shoalapi.AllowEmptyValues,
			Text:   s.name + " loses the value of ",
			Advice: "set what the file refers to",
		})
	}
	return found
}

func (s *service) environment() map[string]string {
	values := map[string]string{}
	for _, variable := range containerOf(s.spec).Env {
		name, value, _ := strings.Cut(variable, "=")
		values[name] = value
	}
	return values
}
