// Package sdktest drives a real pemba with the cloud vendor's own Go SDKs, as their
// users do: nothing of them is replaced but the address. It is a module of its
// own, so that the SDKs stay out of the product's dependencies.
package sdktest
