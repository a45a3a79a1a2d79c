// Package openapi turns the descriptions of Shoal's own routes into an OpenAPI 3.1 document. Only the generator of the
// manual and tests use it: the client prints the generated file, so no program pays for the reflection.
package openapi

import (
	"errors"
	"reflect"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

type object = map[string]any

// Options adjusts the document.
type Options struct {
	// Comments holds the descriptions of types and fields, by IMPORTPATH.TYPE and IMPORTPATH.TYPE.FIELD.
	Comments map[string]string
	// ForbidsUnknownFields is for tests, where almost any object would otherwise match any schema. The published
	// document allows unknown fields, because later versions add some.
	ForbidsUnknownFields bool
}

const introduction = "The routes that Shoal adds to the Docker Engine API. The daemon serves them on its socket " +
	"without a token, and on the remote API with an API token. Operations marked `x-internal` exist for Shoal's own " +
	"programs. Guide: `shoal docs api`."

// Build returns the document for these operations, ready to be encoded as JSON.
func Build(operations []httpapi.Operation, options Options) (map[string]any, error) {
	b := &schemaBuilder{options: options, named: map[string]object{}, types: map[string]reflect.Type{}}

	// Requests come first, so that a type that is also part of a response has no required fields.
	b.inRequest = true
	for _, op := range operations {
		b.describeBody(op.Request)
	}
	b.inRequest = false

	paths := map[string]object{}
	for _, op := range operations {
		if paths[op.Path] == nil {
			paths[op.Path] = object{}
		}
		paths[op.Path][strings.ToLower(op.Method)] = b.describeOperation(op)
	}

	server := object{
		"url":         "https://{manager}",
		"description": "The remote API",
		"variables":   object{"manager": object{"default": "localhost:8443"}},
	}
	document := object{
		"openapi":    "3.1.0",
		"info":       object{"title": "Shoal API", "version": "1", "description": introduction},
		"servers":    []object{server},
		"security":   []object{{"token": []string{}}},
		"paths":      paths,
		"components": b.describeComponents(),
	}
	return document, errors.Join(b.errs...)
}

func (b *schemaBuilder) describeComponents() object {
	failure := b.describeBody(httpapi.Body{
		MediaType: types.MediaTypeJSON,
		Type:      reflect.TypeFor[shoalapi.ErrorResponse](),
	})
	failure["description"] = "An error, with one of Docker's status codes"

	return object{
		"schemas":         b.named,
		"responses":       object{"Error": failure},
		"securitySchemes": object{"token": object{"type": "http", "scheme": "bearer"}},
		"parameters": object{
			"DryRun": describeText("header", shoalapi.HeaderDryRun, "The ID of a dry run to use instead of the swarm"),
			"Node":   describeText("header", shoalapi.HeaderNode, "The node to which a manager passes the request on"),
		},
	}
}

func (b *schemaBuilder) describeOperation(op httpapi.Operation) object {
	success := b.describeBody(op.Response)
	success["description"] = "Success"
	if op.Response.IsStream {
		success["description"] = "A stream with one JSON value of this schema on each line"
	}

	summary, details, hasDetails := strings.Cut(RemoveLinks(op.Summary), ". ")
	described := object{
		"operationId": op.ID,
		"summary":     summary,
		"tags":        []string{FindTopic(op.Path)},
		"responses":   object{"200": success, "default": object{"$ref": "#/components/responses/Error"}},
	}

	if hasDetails {
		described["description"] = details + "."
	}
	if params := b.describeParams(op); len(params) > 0 {
		described["parameters"] = params
	}
	if op.Request.MediaType != "" {
		request := b.describeBody(op.Request)
		request["required"] = true
		described["requestBody"] = request
	}
	if op.IsInternal {
		described["x-internal"] = true
	}
	return described
}

func (b *schemaBuilder) describeParams(op httpapi.Operation) (params []object) {
	if strings.Contains(op.Path, "{id}") {
		id := describeText("path", "id", "The object's name or ID")
		id["required"] = true
		params = append(params, id)
	}

	for _, p := range op.Params {
		param := describeText("query", p.Name, RemoveLinks(p.Summary))
		param["schema"], param["required"] = b.describeNonNil(p.Type), p.IsRequired
		params = append(params, param)
	}

	if op.Needs.Previewable {
		params = append(params, object{"$ref": "#/components/parameters/DryRun"})
	}
	if op.WorksOnAnyNode {
		params = append(params, object{"$ref": "#/components/parameters/Node"})
	}
	return params
}

// describeText returns a parameter whose value is a string.
func describeText(location, name, summary string) object {
	return object{"in": location, "name": name, "description": summary, "schema": object{"type": "string"}}
}

func (b *schemaBuilder) describeBody(body httpapi.Body) object {
	if body.MediaType == "" {
		return object{}
	}

	schema := object{"type": "string"}
	if body.Type != nil {
		schema = b.describe(body.Type)
	} else if !strings.HasPrefix(body.MediaType, "text/") {
		schema["format"] = "binary"
	}
	return object{"content": object{body.MediaType: object{"schema": schema}}}
}

var markdownLink = regexp.MustCompile(`\[([^\]]+)\]\([^)]+\)`)

// RemoveLinks replaces each Markdown link with its text, since links into the manual lead nowhere in other tools.
func RemoveLinks(markdown string) string { return markdownLink.ReplaceAllString(markdown, "$1") }
