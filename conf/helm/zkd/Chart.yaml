apiVersion: v2
name: zkd
description: An ensemble of zkd, a ZooKeeper-compatible server
type: application
version: 1.3.0
appVersion: "1.3.0"
keywords: [zookeeper]
