package iam

const (
	// maxRequestItems limits a list of changes, questions, users or permissions in one request.
	maxRequestItems = 1000
	// maxSettingItems limits a list in the settings of a resource, such as scopes, audiences or client IDs.
	maxSettingItems = 100
	// maxForeignID limits the bytes of an ID that another system has chosen, for a resource or an external group.
	maxForeignID = 256
)
