package main

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/openapi"
)

const apiPage = "reference/api.md"

func generateOpenAPI() ([]byte, error) {
	comments, err := readComments()
	if err != nil {
		return nil, err
	}
	document, err := openapi.Build(httpapi.Operations(), openapi.Options{Comments: comments})
	if err != nil {
		return nil, err
	}
	return encodeJSON(document)
}

func generateAPIPage() ([]byte, error) {
	operations := httpapi.Operations()
	slices.SortStableFunc(operations, func(a, b httpapi.Operation) int { return strings.Compare(a.Path, b.Path) })

	tables := map[string]table{}
	for _, op := range operations {
		topic := openapi.FindTopic(op.Path)
		if topic == "" {
			return nil, fmt.Errorf("%s is in no section: add it to the topics of package openapi", op.Path)
		}

		if tables[topic] == nil {
			tables[topic] = table{{"Method", "Path", "Where", "Description", "Request", "Response"}}
		}
		tables[topic] = append(tables[topic], []string{
			op.Method, formatCode(op.Path), formatWhere(op), formatDescription(op),
			formatBody(op.Request), formatBody(op.Response),
		})
	}
	return replaceTables(apiPage, tables)
}

func formatWhere(op httpapi.Operation) string {
	switch {
	case op.Needs.Leader:
		return "leader"
	case op.WorksOnAnyNode:
		return "node"
	}
	return "manager"
}

func formatDescription(op httpapi.Operation) string {
	text := op.Summary + "."
	if op.IsInternal {
		text = "**Internal.** " + text
	}

	for _, p := range op.Params {
		var notes []string
		if p.IsRequired {
			notes = append(notes, "required")
		}
		if p.Type.Kind() == reflect.Slice {
			notes = append(notes, "repeatable")
		}

		name := formatCode("?" + p.Name)
		if p.Type.Kind() == reflect.Bool {
			name = formatCode("?" + p.Name + "=true")
		}
		if len(notes) > 0 {
			name += " (" + strings.Join(notes, ", ") + ")"
		}
		text += " " + name + ": " + p.Summary + "."
	}
	return text
}

func formatBody(body httpapi.Body) string {
	switch {
	case body.MediaType == "":
		return ""
	case body.Type == nil:
		return formatCode(body.MediaType)
	case body.IsStream:
		return "One " + formatType(body.Type) + " on each line"
	}
	return formatType(body.Type)
}

func formatType(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer:
		return formatType(t.Elem()) + " or `null`"
	case kind == reflect.Slice:
		return "List of " + formatType(t.Elem())
	case kind == reflect.Map:
		return "Map of " + formatType(t.Elem())
	case kind != reflect.Struct:
		return formatCode(kind.String())
	case t.Name() == "":
		return "`{}`"
	}
	return formatCode(openapi.SchemaName(t))
}
