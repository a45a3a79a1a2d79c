package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"

	"shoal.dev/shoal/internal/cluster"
)

// hookLabels holds the container label of each key that lists hooks.
var hookLabels = map[string]string{
	"pre_start":  cluster.LabelPreStart,
	"post_start": cluster.LabelPostStart,
	"pre_stop":   cluster.LabelPreStop,
}

// convertHooks turns the service's hooks into container labels.
func (a *adapter) convertHooks(name string) {
	for _, key := range slices.Sorted(maps.Keys(hookLabels)) {
		var hooks []cluster.Hook
		for i, entry := range a.takeList(name, key) {
			if hook, ok := a.parseHook(entry, name, key, strconv.Itoa(i)); ok {
				hooks = append(hooks, hook)
			}
		}
		if len(hooks) == 0 {
			continue
		}

		labels := map[string]string{hookLabels[key]: cluster.FormatHooks(hooks)}
		if _, err := cluster.ParseHooks(labels, hookLabels[key]); err != nil && !a.SkipInterpolation {
			a.refuse(fmt.Sprintf("services.%s.%s: %v", name, key, err), name, key)
			continue
		}

		a.setContainerLabel(name, hookLabels[key], labels[hookLabels[key]])
	}
}

// parseHook reads the entry of a service's key at an index.
func (a *adapter) parseHook(entry any, name, key, index string) (hook cluster.Hook, ok bool) {
	ok = true
	refuse := func(text string, below ...string) {
		ok = false
		a.refuse(fmt.Sprintf("services.%s.%s: %s", name, key, text), append([]string{name, key, index}, below...)...)
	}

	long := mappingOf(entry)
	if long == nil {
		refuse("write each entry like {command: ./migrate}")
		return hook, false
	}

	texts := map[string]*string{"image": &hook.Image, "user": &hook.User, "working_dir": &hook.WorkingDir}
	for field, v := range long {
		at := []string{"services", name, key, index, field}
		switch {
		case v == nil, strings.HasPrefix(field, "x-"):
		case texts[field] != nil:
			text, isText := v.(string)
			if !isText {
				refuse(field+" must be a string", field)
			}

			*texts[field] = text
		case field == "command":
			if loader.Transform(v, (*types.ShellCommand)(&hook.Command)) != nil {
				refuse("command must be a list of strings, or a string whose quotes are closed", field)
			}
		case field == "environment":
			lines, valid := a.listVariables(name, v)
			if !valid {
				refuse("environment must be a mapping of strings, or a list of NAME=VALUE", field)
			}

			hook.Environment = lines
		case field == "privileged":
			hook.Privileged = a.parseBool(castValue(v, asBool), at...)
		case field == "per_replica" && key == "pre_start":
			if a.parseBool(castValue(v, asBool), at...) {
				refuse("per_replica is refused: a pre_start hook runs once for the service; "+
					"use post_start for each task", field)
			}
		default:
			refuse(field+" is refused: the keys are command, user, working_dir, environment, privileged "+
				"and, in pre_start, image", field)
		}
	}

	if err := hook.Check(hookLabels[key]); ok && err != nil && !a.SkipInterpolation {
		refuse(err.Error())
	}
	return hook, ok
}

// listVariables returns an environment as sorted lines of NAME=VALUE. A name without a value gets that of the variable,
// if it is set.
func (a *adapter) listVariables(service string, environment any) (lines []string, ok bool) {
	env := maps.Clone(mappingOf(environment))
	if list, isList := environment.([]any); isList {
		env = map[string]any{}
		for _, entry := range list {
			line, _ := entry.(string)
			name, value, hasValue := strings.Cut(line, "=")
			env[name] = nil
			if hasValue {
				env[name] = value
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(env)) {
		value, isSet := env[name].(string)
		if name == "" || !isSet && env[name] != nil {
			return nil, false
		}

		if !isSet {
			value, isSet = a.lookupFor("services", service, name)
		}
		if isSet {
			lines = append(lines, name+"="+value)
		}
	}

	return lines, env != nil
}
