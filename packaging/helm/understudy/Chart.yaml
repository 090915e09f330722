apiVersion: v2
name: understudy
description: Replicated job queue and scheduler
type: application
version: 0.7.0
appVersion: "0.7.0"
