package openapi

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

const schemaPrefix = "#/components/schemas/"

// schemaBuilder derives JSON schemas from Go types, by the rules of encoding/json. Unlike the libraries for this job,
// it both names the types, which generated clients need, and allows null wherever Go writes it.
type schemaBuilder struct {
	options Options
	named   map[string]object
	types   map[string]reflect.Type // by the same names
	// inRequest is set while a request's types are added. A client may leave out any of their fields.
	inRequest bool
	errs      []error
}

// SchemaName returns the name of a struct type in the description. Outside the API's main packages, it begins with
// the package's name, because a name such as Result or Driver is neither clear nor unique.
func SchemaName(t reflect.Type) string {
	name, pkg := capitalize(t.Name()), capitalize(path.Base(t.PkgPath()))
	qualified := pkg + strings.TrimPrefix(name, pkg)

	switch {
	case pkg == "Cluster", pkg == "Shoalapi", pkg == "Common":
		return name
	case strings.HasPrefix(t.PkgPath(), "shoal.dev/"):
		return qualified
	case pkg == "Mount", pkg == "Network":
		return "Docker" + qualified
	}
	return "Docker" + name // all other foreign types are parts of Docker's specs
}

func capitalize(word string) string { return strings.ToUpper(word[:1]) + word[1:] }

// describe returns the schema of all values of t, including null.
func (b *schemaBuilder) describe(t reflect.Type) object {
	schema := b.describeNonNil(t)
	if !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		return schema
	}

	if schema["$ref"] != nil {
		return object{"oneOf": []object{schema, {"type": "null"}}}
	}
	if name, ok := schema["type"].(string); ok {
		schema["type"] = []string{name, "null"}
	}
	return schema
}

// describeNonNil returns the schema of the values of t other than nil.
func (b *schemaBuilder) describeNonNil(t reflect.Type) object {
	if schema := b.describeCustom(t); schema != nil {
		return schema
	}

	zero := reflect.Zero(t)
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return b.describe(t.Elem())
	case kind == reflect.Bool:
		return object{"type": "boolean"}
	case kind == reflect.String:
		return object{"type": "string"}
	case zero.CanInt(), zero.CanUint():
		return object{"type": "integer", "format": "int64"}
	case zero.CanFloat():
		return object{"type": "number", "format": "double"}
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return object{"type": "string", "contentEncoding": "base64"}
	case kind == reflect.Slice, kind == reflect.Array:
		return object{"type": "array", "items": b.describe(t.Elem())}
	case kind == reflect.Map:
		return object{"type": "object", "additionalProperties": b.describe(t.Elem())}
	case kind == reflect.Struct && t.Name() == "":
		return b.describeStruct(t)
	case kind == reflect.Struct:
		return b.referTo(t)
	case kind != reflect.Interface:
		b.errs = append(b.errs, fmt.Errorf("type %s cannot be encoded as JSON", t))
	}
	return object{}
}

// describeCustom returns the schema of a type whose kind does not tell its encoding or its unit, and otherwise nil.
func (b *schemaBuilder) describeCustom(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[time.Duration]():
		return object{"type": "integer", "format": "int64", "description": "In nanoseconds."}
	case reflect.TypeFor[json.RawMessage]():
		return object{}
	case reflect.TypeFor[usage.Value]():
		return b.describe(reflect.TypeFor[*float64]())
	case reflect.TypeFor[usage.Row]():
		return b.describeNonNil(reflect.TypeFor[map[string]float64]())
	}

	switch reflect.New(t).Interface().(type) {
	case json.Marshaler:
		b.errs = append(b.errs, fmt.Errorf("type %s has its own JSON encoding: add it to describeCustom", t))
		return object{}
	case encoding.TextMarshaler:
		return object{"type": "string"}
	}
	return nil
}

// referTo returns a reference to the schema of a named struct, and adds that schema if it is new.
func (b *schemaBuilder) referTo(t reflect.Type) object {
	name := SchemaName(t)
	switch known := b.types[name]; {
	case known == nil:
		b.types[name] = t // before its fields, which may refer to t
		b.named[name] = b.describeStruct(t)
	case known != t:
		b.errs = append(b.errs, fmt.Errorf("types %s and %s are both named %s: rename the new type", known, t, name))
	}
	return object{"$ref": schemaPrefix + name}
}

func (b *schemaBuilder) describeStruct(t reflect.Type) object {
	properties := object{}
	var required []string
	for _, f := range listFields(t) {
		describe := b.describe
		if f.omitsNil {
			describe = b.describeNonNil
		}
		properties[f.name] = b.addComment(describe(f.typ), f.goName)

		if !f.isOptional && !b.inRequest {
			required = append(required, f.name)
		}
	}

	schema := object{"type": "object", "properties": properties}
	if len(required) > 0 {
		schema["required"] = required
	}
	if b.options.ForbidsUnknownFields {
		schema["additionalProperties"] = false
	}
	return b.addComment(schema, t.PkgPath()+"."+t.Name())
}

func (b *schemaBuilder) addComment(schema object, goName string) object {
	if comment := b.options.Comments[goName]; comment != "" {
		unit, _ := schema["description"].(string)
		schema["description"] = strings.TrimSpace(comment + " " + unit)
	}
	return schema
}

// field is a member of a struct's JSON object.
type field struct {
	name       string
	goName     string // as in [Options.Comments]
	typ        reflect.Type
	depth      int // of embedding
	omitsNil   bool
	isOptional bool
}

// listFields returns the JSON fields of a struct and of the structs that it embeds, sorted by name.
func listFields(t reflect.Type) []field {
	var fields []field
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		target := f.Type
		isPointer := target.Kind() == reflect.Pointer
		if isPointer {
			target = target.Elem()
		}

		isEmbedded := f.Anonymous && name == "" && target.Kind() == reflect.Struct
		if isEmbedded {
			for _, inner := range listFields(target) {
				inner.depth++
				inner.isOptional = inner.isOptional || isPointer
				fields = append(fields, inner)
			}
		} else if f.IsExported() && name != "-" {
			omits := strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero")
			fields = append(fields, field{
				name:       cmp.Or(name, f.Name),
				goName:     t.PkgPath() + "." + t.Name() + "." + f.Name,
				typ:        f.Type,
				omitsNil:   omits,
				isOptional: omits,
			})
		}
	}

	// An outer field hides an embedded field of the same name.
	slices.SortStableFunc(fields, func(a, b field) int { return cmp.Or(cmp.Compare(a.name, b.name), a.depth-b.depth) })
	return slices.CompactFunc(fields, func(a, b field) bool { return a.name == b.name })
}
