package dryrun

import (
	"cmp"
	"crypto/sha256"
	"encoding"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/timespec"
)

// setting is a part of a spec as a person reads it. One with neither a value nor parts is unset.
type setting struct {
	// name is a field's name, or the key of a list's or map's element in brackets.
	name  string
	value string
	parts []setting
	// fallback is the value that applies while the setting is unset.
	fallback string
	// isVariable means that the key is needed to understand the value, as in an environment.
	isVariable bool
}

// renamed has the fields that people know by another name, as TYPE.FIELD. The parts of a field without a name take its
// place, and "-" hides one.
var renamed = map[string]string{
	"ServiceSpec.TaskTemplate":        "",
	"ServiceSpec.EndpointSpec":        "",
	"TaskSpec.ContainerSpec":          "",
	"TaskSpec.Resources":              "",
	"ContainerSpec.Labels":            "ContainerLabels",
	"EndpointSpec.Mode":               "EndpointMode",
	"Limit.NanoCPUs":                  "CPUs",
	"Limit.MemoryBytes":               "Memory",
	"Resources.NanoCPUs":              "CPUs",
	"Resources.MemoryBytes":           "Memory",
	"Placement.Platforms":             "-", // they follow from the image
	"Mount.BindOptions":               "",
	"Mount.VolumeOptions":             "",
	"Mount.TmpfsOptions":              "",
	"Mount.ImageOptions":              "",
	"TmpfsOptions.SizeBytes":          "Size",
	"NetworkSpec.DriverConfiguration": "Driver",
	"NetworkSpec.IPAMOptions":         "IPAM",
	"IPAMOptions.Configs":             "",
	"configSummary.Bytes":             "Size",
}

// hiddenLabels repeat other settings, or are on everything that a stack creates.
var hiddenLabels = []string{cluster.LabelStack, "com.docker.stack.image", "dev.shoal.build-context"}

// describer words specs. It takes the name for an ID from the first snapshot that has the record.
type describer struct {
	snaps           []*store.Snapshot
	usesComposeKeys bool
}

// newDescriber returns a describer for specs of the same type as spec.
func newDescriber(spec any, w wording, snaps ...*store.Snapshot) describer {
	_, isService := spec.(swarm.ServiceSpec)
	return describer{snaps: snaps, usesComposeKeys: isService && w == byComposeKeys}
}

// describe returns the settings of a spec, which may be nil, with the most telling ones first.
func (d describer) describe(spec any) setting {
	out := d.describeValue("", reflect.ValueOf(spec)).withoutDefaults("")

	rank := map[string]int{"Image": -3, "Mode": -2, "Replicas": -1, "Labels": 1}
	slices.SortStableFunc(out.parts, func(a, b setting) int { return cmp.Compare(rank[a.name], rank[b.name]) })
	if d.usesComposeKeys {
		return out.withComposeKeys()
	}
	return out
}

// describeValue words the value of a field. Zero means unset, unless a pointer leads to it.
func (d describer) describeValue(field string, v reflect.Value) setting {
	// A parallelism of zero means all at once.
	if !v.IsValid() || v.IsZero() && field != "Parallelism" {
		return setting{}
	}
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	if s, ok := d.describeKnownType(v.Interface()); ok {
		return s
	}

	switch v.Kind() {
	case reflect.Struct:
		return setting{parts: d.describeFields(v)}
	case reflect.Map:
		return d.describeMap(v)
	case reflect.Slice:
		return d.describeList(field, v)
	case reflect.String:
		return setting{value: d.describeString(field, v.String())}
	}

	switch {
	case v.CanInt() && field == "NanoCPUs":
		return setting{value: strconv.FormatFloat(float64(v.Int())/1e9, 'f', -1, 64)}
	case v.CanInt() && v.Int() >= 0 && strings.HasSuffix(field, "Bytes"):
		return setting{value: formatSize(v.Int())}
	}
	return setting{value: fmt.Sprint(v.Interface())}
}

func (d describer) describeFields(v reflect.Value) (parts []setting) {
	for f, value := range v.Fields() {
		name, isRenamed := renamed[v.Type().Name()+"."+f.Name]
		if !isRenamed && !f.Anonymous {
			name = f.Name
		}
		if !f.IsExported() || name == "-" {
			continue
		}

		part := d.describeValue(f.Name, value)
		if name == "" || f.Type == reflect.TypeFor[swarm.ServiceMode]() {
			parts = append(parts, part.parts...)
		} else {
			part.name = name
			parts = append(parts, part)
		}
	}
	return parts
}

func (d describer) describeMap(v reflect.Value) (out setting) {
	for key, value := range v.Seq2() {
		if slices.Contains(hiddenLabels, key.String()) {
			continue
		}

		part := d.describeValue("", value)
		out.parts = append(out.parts, newVariable(key.String(), part.value))
	}

	slices.SortFunc(out.parts, func(a, b setting) int { return strings.Compare(a.name, b.name) })
	return out
}

func newVariable(key, value string) setting {
	return setting{name: "[" + key + "]", value: cmp.Or(value, `""`), isVariable: true}
}

// describeList joins plain values, and names other elements so that an insertion does not change all later ones.
func (d describer) describeList(field string, v reflect.Value) (out setting) {
	var words []string
	seen := map[string]int{}
	for i := range v.Len() {
		element := v.Index(i)
		part := d.describeValue("", element)
		switch {
		case field == "Env":
			key, value, hasValue := strings.Cut(element.String(), "=")
			if !hasValue {
				value = "(unset)"
			}
			part = newVariable(key, value)
		case part.name == "" && len(part.parts) == 0:
			words = append(words, quoteWord(part.value))
			continue
		}

		name := cmp.Or(part.name, "["+strconv.Itoa(i)+"]")
		part.name = name
		seen[name]++
		if seen[name] > 1 {
			part.name = fmt.Sprintf("%s#%d]", strings.TrimSuffix(name, "]"), seen[name])
		}
		out.parts = append(out.parts, part)
	}

	out.value = strings.Join(words, " ")
	return out
}

func quoteWord(word string) string {
	if word == "" || strings.ContainsAny(word, " \t\n\"") {
		return strconv.Quote(word)
	}
	return word
}

// shortDigest is the length at which digests are cut, as in Docker's lists.
const shortDigest = len("sha256:") + 12

func (d describer) describeString(field, text string) string {
	image, digest, _ := strings.Cut(text, "@")
	switch {
	case field == "Image" && len(digest) > shortDigest:
		return image + "@" + digest[:shortDigest] + "…"
	case strings.HasSuffix(field, "CACert"):
		return fmt.Sprintf("(certificates %.6x)", sha256.Sum256([]byte(text)))
	case field == "Config", field == "Network":
		return d.findName(text)
	}
	return text
}

// findName returns the name of the network, secret or config with this ID, or else the ID.
func (d describer) findName(id string) string {
	for _, snap := range d.snaps {
		if n, ok := store.Get[*cluster.Network](snap, id); ok {
			return n.Spec.Name
		}
		if s, ok := store.Get[*cluster.Secret](snap, id); ok {
			return s.Spec.Name
		}
		if c, ok := store.Get[*cluster.Config](snap, id); ok {
			return c.Spec.Name
		}
	}
	return id
}

// describeKnownType words the types that people write in a form of their own.
func (d describer) describeKnownType(v any) (s setting, ok bool) {
	switch v := v.(type) {
	case time.Duration:
		return setting{value: timespec.Format(v)}, true
	case os.FileMode:
		return setting{value: fmt.Sprintf("%04o", uint32(v))}, true
	case []byte:
		return setting{value: fmt.Sprintf("(%s, %.6x)", formatSize(int64(len(v))), sha256.Sum256(v))}, true
	case encoding.TextMarshaler:
		text, err := v.MarshalText()
		return setting{value: string(text)}, err == nil
	case swarm.ServiceMode:
		return setting{parts: []setting{d.describeMode(v)}}, true
	case swarm.PortConfig:
		return d.describePort(v), true
	case mount.Mount:
		return d.describeMount(v), true
	case swarm.NetworkAttachmentConfig:
		name := d.findName(v.Target)
		v.Target = ""
		return d.newElement(name, name, v), true
	case swarm.SecretReference:
		return d.describeFile(v.SecretID, (*swarm.ConfigReferenceFileTarget)(v.File)), true
	case swarm.ConfigReference:
		return d.describeFile(v.ConfigID, v.File), true
	}
	return s, false
}

// newElement returns an element of a list. rest is a struct with what its value does not say.
func (d describer) newElement(key, value string, rest any) setting {
	return setting{name: "[" + key + "]", value: value, parts: d.describeFields(reflect.ValueOf(rest))}
}

func (d describer) describeMode(m swarm.ServiceMode) setting {
	switch {
	case m.Global != nil:
		return setting{name: "Mode", value: "global"}
	case m.GlobalJob != nil:
		return setting{name: "Mode", value: "global-job"}
	case m.ReplicatedJob != nil:
		counts := d.describeFields(reflect.ValueOf(*m.ReplicatedJob))
		return setting{name: "Mode", value: "replicated-job", parts: counts}
	case m.Replicated != nil && m.Replicated.Replicas != nil:
		return setting{name: "Replicas", value: fmt.Sprint(*m.Replicated.Replicas)}
	}
	return setting{}
}

func (d describer) describePort(p swarm.PortConfig) setting {
	target := fmt.Sprintf("%d/%s", p.TargetPort, cmp.Or(p.Protocol, "tcp"))
	value := strings.TrimSuffix(target, "/tcp")
	if p.PublishedPort != 0 {
		value = fmt.Sprintf("%d:%s", p.PublishedPort, value)
	}

	p.TargetPort, p.PublishedPort, p.Protocol = 0, 0, ""
	return d.newElement(target, value, p)
}

func (d describer) describeMount(m mount.Mount) setting {
	if m.Type == mount.TypeImage {
		m.Source = d.describeString("Image", m.Source)
	}

	target, value := m.Target, strings.TrimPrefix(m.Source+":"+m.Target, ":")
	if m.ReadOnly {
		value += ":ro"
	}
	if m.ImageOptions != nil && strings.HasPrefix(target, "/.shoal/") { // users know a delivery by its ./ path
		target = cluster.SpellPathInImage(m.ImageOptions.Subpath)
	}
	if m.Type == mount.TypeVolume || m.Type == mount.TypeBind { // the source tells them apart
		m.Type = ""
	}

	m.Source, m.Target, m.ReadOnly = "", "", false
	return d.newElement(target, value, m)
}

// describeFile words a reference to a secret or config. file is nil for a config that only the runtime reads.
func (d describer) describeFile(id string, file *swarm.ConfigReferenceFileTarget) setting {
	name := d.findName(id)
	if file == nil {
		return setting{name: "[" + name + "]", value: name}
	}

	rest, value := *file, name
	if name != file.Name {
		value += " as " + file.Name
	}

	rest.Name = ""
	return d.newElement(file.Name, value, rest)
}

// formatSize returns a size as flags take it. Where a unit would round it, it is in bytes.
func formatSize(bytes int64) string {
	text := units.BytesSize(float64(bytes))
	if parsed, err := units.RAMInBytes(text); err != nil || parsed != bytes {
		return strconv.FormatInt(bytes, 10) + "B"
	}
	return text
}
