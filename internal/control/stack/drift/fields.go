package drift

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/composekey"
)

// field is the path of one value in a spec's JSON form, with fieldSeparator before each name. A variable, a label, a
// mount and a port are one field each.
type field string

// fieldSeparator is no dot, because the names of labels have dots.
const fieldSeparator = "\x00"

var (
	modeField      = newField("Mode")
	labelsField    = newField("Labels")
	portsField     = newField("EndpointSpec", "Ports")
	imageField     = newField("TaskTemplate", "ContainerSpec", "Image")
	mountsField    = newField("TaskTemplate", "ContainerSpec", "Mounts")
	fileImageField = labelsField.child("com.docker.stack.image") // the image as the Compose file names it
	platformsField = newField("TaskTemplate", "Placement", "Platforms")
)

// ignoredNames are no settings: a restart changes the first, and a rotation the others.
var ignoredNames = []string{"ForceUpdate", "SecretID", "ConfigID"}

// namedCollections have entries whose names a user has chosen, and whose empty values count.
var namedCollections = []string{"Env", "Labels", "Sysctls"}

// elementKeys has the lists whose order means nothing, with what identifies an element. Any other list is one field.
var elementKeys = map[string]func(element any) string{
	"Env": func(e any) string {
		name, _, _ := strings.Cut(fmt.Sprint(e), "=")
		return name
	},
	"Ports":    func(e any) string { return fmt.Sprint(memberOf(e, "TargetPort"), "/", memberOf(e, "Protocol")) },
	"Mounts":   func(e any) string { return fmt.Sprint(memberOf(e, "Target")) },
	"Networks": func(e any) string { return fmt.Sprint(memberOf(e, "Target")) },
	"Ulimits":  func(e any) string { return fmt.Sprint(memberOf(e, "Name")) },
	"Secrets":  func(e any) string { return fmt.Sprint(memberOf(memberOf(e, "File"), "Name")) },
	"Configs":  func(e any) string { return fmt.Sprint(memberOf(memberOf(e, "File"), "Name")) },

	"CapabilityAdd": encode, "CapabilityDrop": encode, "Constraints": encode, "Groups": encode, "Hosts": encode,
}

func newField(names ...string) field {
	return field(fieldSeparator + strings.Join(names, fieldSeparator))
}

func (f field) child(name string) field { return f + newField(name) }

func (f field) names() []string { return strings.Split(string(f), fieldSeparator)[1:] }

func (f field) isWithin(outer field) bool {
	return f == outer || strings.HasPrefix(string(f), string(outer)+fieldSeparator)
}

// describe returns the field's key in a Compose file, and the name of its variable or label. It leaves out what
// identifies an element of another list, because that is a value.
func (f field) describe() (setting, name string) {
	names := f.names()
	i := slices.IndexFunc(names, func(name string) bool {
		return slices.Contains(namedCollections, name) || elementKeys[name] != nil
	})
	if i < 0 {
		return composekey.Of(strings.Join(names, ".")), ""
	}

	path := strings.Join(names[:i+1], ".")
	if !slices.Contains(namedCollections, names[i]) {
		return composekey.Of(path), ""
	}

	name = strings.Join(names[i+1:], "")
	setting, _, isEntry := strings.Cut(composekey.Of(path+"["+name+"]"), "[")
	if !isEntry { // a label that stands for a key, such as depends_on
		return setting, ""
	}
	return setting, name
}

// node is a part of a spec. Nodes are compared with their defaults filled in. But they are copied as they were written,
// because another form of the same template can replace tasks.
type node struct {
	written any
	// text is the comparable form of a field, or "" if that is unset. A node that is no field has parts instead.
	text  string
	parts map[string]*node
	// order has the keys of a list's parts. Each part holds the elements with its key.
	order []string
}

// tree is a spec by its fields.
type tree struct {
	root   *node
	values map[field]string
}

func newTree(spec *swarm.ServiceSpec) tree {
	t := tree{values: map[field]string{}}
	t.root = t.add("", toJSON(spec), toJSON(control.WithAllDefaults(*spec)))
	return t
}

// add returns the node at f, and records its fields. full is written with the defaults.
func (t tree) add(f field, written, full any) *node {
	n := &node{written: written}
	var name, parent string
	if names := f.names(); len(names) > 0 {
		name, parent = names[len(names)-1], names[max(0, len(names)-2)]
	}

	members, isObject := full.(map[string]any)
	elements, isList := full.([]any)
	switch {
	case slices.Contains(namedCollections, parent) && !isObject && !isList:
		n.text = encode(full)
	case slices.Contains(ignoredNames, name):
	case f == modeField: // {"Global":{}} has no other content
		n.text = encode(full)
	case isObject:
		if written == nil { // if it has to be put together, its defaults must not turn into zeros
			written = full
		}

		n.parts = map[string]*node{}
		for key, member := range members {
			n.parts[key] = t.add(f.child(key), memberOf(written, key), member)
		}
	case isList && elementKeys[name] != nil:
		writtenElements, _ := written.([]any) // defaults add no elements
		t.addElements(n, f, elementKeys[name], writtenElements, elements)
	case withoutUnset(full) != nil:
		n.text = encode(withoutUnset(full))
	}

	if n.text != "" {
		t.values[f] = n.text
	}
	return n
}

func (t tree) addElements(list *node, f field, keyOf func(any) string, written, full []any) {
	groups, texts := map[string][]any{}, map[string][]string{}
	for i, element := range full {
		key := keyOf(element)
		if groups[key] == nil {
			list.order = append(list.order, key)
		}
		groups[key], texts[key] = append(groups[key], written[i]), append(texts[key], encode(withoutUnset(element)))
	}

	list.parts = map[string]*node{}
	for key, group := range groups {
		slices.Sort(texts[key])
		list.parts[key] = &node{written: group, text: strings.Join(texts[key], ",")}
		t.values[f.child(key)] = list.parts[key].text
	}
}

// withoutUnset returns a JSON value without the members that say nothing, or nil if nothing is left. Clients add
// empty objects with any update.
func withoutUnset(value any) any {
	switch v := value.(type) {
	case map[string]any:
		set := map[string]any{}
		for key, member := range v {
			member = withoutUnset(member)
			if member != nil && !slices.Contains(ignoredNames, key) {
				set[key] = member
			}
		}
		if len(set) == 0 {
			return nil
		}
		return set
	case []any:
		if len(v) == 0 {
			return nil
		}
	case string, bool:
		if v == "" || v == false {
			return nil
		}
	}
	return value
}

// diff returns the fields in which two specs differ, sorted.
func (t tree) diff(other tree) (fields []field) {
	all := maps.Clone(t.values)
	maps.Copy(all, other.values)
	for f := range all {
		if t.values[f] != other.values[f] {
			fields = append(fields, f)
		}
	}

	slices.Sort(fields)
	return fields
}

// take returns the spec of t with the chosen fields of source. Where both agree, it has the form of source. The
// versions of secrets and configs are those of t.
func (t tree) take(source tree, isChosen func(field) bool) swarm.ServiceSpec {
	var taken, left []field
	for _, f := range t.diff(source) {
		if isChosen(f) {
			taken = append(taken, f)
		} else {
			left = append(left, f)
		}
	}

	spec := fromJSON(combine("", t.root, source.root, taken, left))
	copyVersions(&spec, new(fromJSON(t.root.written)))
	return spec
}

// combine returns the JSON value at f. taken and left are the fields that differ, depending on whether the value comes
// from source or from own.
func combine(f field, own, source *node, taken, left []field) any {
	own, source = cmp.Or(own, &node{}), cmp.Or(source, &node{})
	isHere := func(inner field) bool { return inner.isWithin(f) }
	switch {
	case !slices.ContainsFunc(left, isHere):
		return source.written
	case !slices.ContainsFunc(taken, isHere):
		return own.written
	}

	combinePart := func(key string) any { return combine(f.child(key), own.parts[key], source.parts[key], taken, left) }
	if len(own.order)+len(source.order) > 0 {
		var list []any
		isOwn := func(key string) bool { return own.parts[key] != nil }
		onlyInSource := slices.DeleteFunc(slices.Clone(source.order), isOwn)
		for _, key := range slices.Concat(own.order, onlyInSource) {
			elements, _ := combinePart(key).([]any)
			list = append(list, elements...)
		}
		return list
	}

	object := map[string]any{}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(own.parts)), slices.Collect(maps.Keys(source.parts))) {
		if value := combinePart(key); value != nil {
			object[key] = value
		}
	}
	return object
}

// copyVersions gives the secrets and configs of a spec the IDs that they have in another, if any.
func copyVersions(to, from *swarm.ServiceSpec) {
	c, had := to.TaskTemplate.ContainerSpec, from.TaskTemplate.ContainerSpec
	if c == nil || had == nil {
		return
	}

	for _, ref := range c.Secrets {
		for _, other := range had.Secrets {
			if ref != nil && other != nil && ref.SecretName == other.SecretName {
				ref.SecretID = other.SecretID
			}
		}
	}
	for _, ref := range c.Configs {
		for _, other := range had.Configs {
			if ref != nil && other != nil && ref.ConfigName == other.ConfigName {
				ref.ConfigID = other.ConfigID
			}
		}
	}
}

func memberOf(object any, key string) any {
	members, _ := object.(map[string]any)
	return members[key]
}

// The following ignore errors, because they get only specs, and values that were decoded from specs.

func encode(value any) string {
	data, _ := json.Marshal(value)
	return string(data)
}

func toJSON(spec any) (value any) {
	decoder := json.NewDecoder(bytes.NewBufferString(encode(spec)))
	decoder.UseNumber() // a float would round a large limit
	_ = decoder.Decode(&value)
	return value
}

func fromJSON(value any) (spec swarm.ServiceSpec) {
	_ = json.Unmarshal([]byte(encode(value)), &spec)
	return spec
}
