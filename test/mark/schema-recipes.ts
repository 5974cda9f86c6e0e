// This module joins the files of examples/existing-schema, which read their settings from the environment.
export * from '../../examples/existing-schema/bulk.ts';
export * from '../../examples/existing-schema/databases.ts';
export * from '../../examples/existing-schema/move-workspace.ts';
export * from '../../examples/existing-schema/read.ts';
export * from '../../examples/existing-schema/two-databases.ts';
export * from '../../examples/existing-schema/write.ts';
