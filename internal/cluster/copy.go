package cluster

import (
	"maps"
	"reflect"
	"sync"

	"github.com/moby/moby/api/types/swarm"
)

// deepCopy returns a deep copy of v. Unexported fields, as in times and addresses, must be immutable and stay shared.
func deepCopy[T any](v T) T { return copyValue(reflect.ValueOf(v)).Interface().(T) }

// copyValue returns an addressable deep copy of v.
func copyValue(v reflect.Value) reflect.Value {
	out := reflect.New(v.Type()).Elem()
	out.Set(v)
	unshare(out)
	return out
}

// unshare replaces the pointers, slices and maps in v with copies.
func unshare(v reflect.Value) {
	switch kind := v.Kind(); {
	case !v.CanSet():
	case kind == reflect.Struct:
		for _, i := range listSharedFields(v.Type()) {
			unshare(v.Field(i))
		}
	case kind == reflect.Pointer && !v.IsNil():
		v.Set(copyValue(v.Elem()).Addr())
	case kind == reflect.Slice && !v.IsNil():
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		if v.Type().Elem().Kind() != reflect.Uint8 { // a config can hold a megabyte
			for i := range v.Len() {
				unshare(v.Index(i))
			}
		}
	case kind == reflect.Map && !v.IsNil():
		if labels, isLabels := reflect.TypeAssert[map[string]string](v); isLabels {
			v.Set(reflect.ValueOf(maps.Clone(labels)))
			return
		}

		m := reflect.MakeMapWithSize(v.Type(), v.Len())
		for it := v.MapRange(); it.Next(); {
			m.SetMapIndex(it.Key(), copyValue(it.Value()))
		}
		v.Set(m)
	}
}

// sharedFields caches the results of listSharedFields, by type.
var sharedFields sync.Map

// listSharedFields returns the indexes of the exported fields of a struct that an assignment does not copy in full.
func listSharedFields(t reflect.Type) []int {
	if known, ok := sharedFields.Load(t); ok {
		return known.([]int)
	}

	var indexes []int
	for i := range t.NumField() {
		if field := t.Field(i); field.IsExported() && holdsReferences(field.Type) {
			indexes = append(indexes, i)
		}
	}

	sharedFields.Store(t, indexes)
	return indexes
}

func holdsReferences(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return true
	case reflect.Struct:
		return len(listSharedFields(t)) > 0
	}
	return false
}

// ShallowCopy copies the record's top level, at a fraction of the cost of [Object.Clone]. The caller may assign to
// the copy's fields but must not modify what they refer to.
func ShallowCopy[T Object](o T) T {
	v := reflect.ValueOf(o)
	out := reflect.New(v.Type().Elem())
	out.Elem().Set(v.Elem())
	return out.Interface().(T)
}

// StateOf returns a shallow copy of a node, service or task with only its ID, versions and state part. It returns
// other records unchanged.
func StateOf(o Object) Object {
	var n Object
	switch o := o.(type) {
	case *Node:
		n = &Node{Node: swarm.Node{ID: o.ID}}
	case *Service:
		n = &Service{Service: swarm.Service{ID: o.ID}}
	case *Task:
		n = &Task{Task: swarm.Task{ID: o.ID}}
	default:
		return o
	}

	*n.GetMeta() = *o.GetMeta()
	*n.GetStateVersion() = *o.GetStateVersion()
	n.MergeState(o)
	return n
}

// Reservations returns the resources that a task with this spec reserves on its node.
func Reservations(s *swarm.TaskSpec) swarm.Resources {
	if s.Resources == nil || s.Resources.Reservations == nil {
		return swarm.Resources{}
	}
	return *s.Resources.Reservations
}
